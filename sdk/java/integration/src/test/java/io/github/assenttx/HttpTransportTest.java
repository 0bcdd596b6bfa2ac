package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ProxySelector;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import javax.net.ssl.ExtendedSSLSession;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/** Each test plays the server by hand on its own thread, while the request runs on another. */
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class HttpTransportTest {
  private static final long PATIENT_MILLIS = 600_000;
  private static final String OK = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
  private static final String LOGIN = "Basic c2hvcDpwdw==";

  @TempDir
  private static Path directory;
  private static SSLContext clientTls;

  private final List<Socket> accepted = new CopyOnWriteArrayList<>();
  private ServerSocket server;
  private Transport transport;
  private Thread caller;

  @BeforeAll
  static void issueCertificates() throws Exception {
    for (String arguments : List.of("init s", "cert s --service bank=127.0.0.1", "cert s --service other=other.invalid",
        "cert s --service local=localhost", "cert s --client shop")) {
      ProcessBuilder command = new ProcessBuilder(System.getenv("ASSENT_BIN"), "secure").directory(directory.toFile());
      command.command().addAll(List.of(arguments.split(" ")));
      assertEquals(0, command.start().waitFor());
    }
    clientTls = context("clients/shop");
  }

  private static SSLContext context(String name) {
    return Tls.context(directory.resolve("s/ca.pem"), directory.resolve("s/" + name + ".pem"), directory.resolve("s/" + name + ".key"));
  }

  @BeforeEach
  void listen() throws IOException {
    server = new ServerSocket(0, 8, InetAddress.getLoopbackAddress());
    transport = transportOf(Assent.builder().sslContext(clientTls).connectTimeout(Duration.ofMinutes(1)));
  }

  @AfterEach
  void close() throws IOException {
    server.close();
    for (Socket socket : accepted) {
      socket.close();
    }
  }

  private static Transport transportOf(Assent.Builder builder) {
    Transport[] built = new Transport[1];
    builder.endpoints("http://127.0.0.1:1").intercept(transport -> built[0] = transport).build();
    return built[0];
  }

  private String url(String scheme) {
    return scheme + "://127.0.0.1:" + server.getLocalPort() + "/v1/x?key=a%20b";
  }

  private Future<Transport.Response> send(String url, int bodyBytes, long waitMillis) {
    Transport.Request request = new Transport.Request("POST", URI.create(url), Map.of("Authorization", "Bearer t"), new byte[bodyBytes]);
    FutureTask<Transport.Response> response = new FutureTask<>(() -> transport.send(request, waitMillis));
    caller = Thread.ofPlatform().daemon().start(response);
    return response;
  }

  private Future<Transport.Response> send(String scheme) {
    return send(url(scheme), 0, PATIENT_MILLIS);
  }

  private Socket accept(String scheme) throws IOException {
    Socket socket = server.accept();
    accepted.add(socket);
    return scheme.equals("https") ? secure(socket, "bank") : socket;
  }

  private static Socket secure(Socket socket, String service) throws IOException {
    SSLSocket secured = (SSLSocket) context("services/" + service).getSocketFactory().createSocket(socket, null, true);
    secured.setNeedClientAuth(true);
    return secured;
  }

  private static String readHead(Socket socket) throws IOException {
    ByteArrayOutputStream head = new ByteArrayOutputStream();
    while (!head.toString(UTF_8).endsWith("\r\n\r\n")) {
      int next = socket.getInputStream().read();
      if (next < 0) {
        throw new EOFException();
      }
      head.write(next);
    }
    return head.toString(UTF_8);
  }

  private static String respond(Socket socket, String response) throws IOException {
    String head = readHead(socket);
    socket.getOutputStream().write(response.getBytes(UTF_8));
    return head;
  }

  private static Transport.Failure failure(Future<?> response) {
    return assertInstanceOf(Transport.Failure.class, assertThrows(ExecutionException.class, response::get).getCause());
  }

  @ParameterizedTest
  @ValueSource(strings = {"http", "https"})
  void oneConnectionCarriesEveryKindOfResponse(String scheme) throws Exception {
    Future<Transport.Response> first = send(scheme);
    Socket socket = accept(scheme);
    assertTrue(respond(socket, OK).startsWith("POST /v1/x?key=a%20b HTTP/1.1\r\nHost: 127.0.0.1:" + server.getLocalPort() + "\r\n"));
    assertEquals("ok", new String(first.get().body(), UTF_8));

    Future<Transport.Response> empty = send(scheme);
    respond(socket, "HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 204 No Content\r\nassent-cluster: c\r\n\r\n");
    assertEquals("c", empty.get().header("Assent-Cluster"));

    Future<Transport.Response> redirect = send(scheme);
    respond(socket, "HTTP/1.1 307 Moved\r\nLocation: /y\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\n\r\n");
    assertEquals(307, redirect.get().status());
    assertEquals("ab", new String(redirect.get().body(), UTF_8));

    Future<Transport.Response> large = send(url(scheme), 1 << 20, PATIENT_MILLIS);
    readHead(socket);
    assertEquals(1 << 20, socket.getInputStream().readNBytes(1 << 20).length);
    socket.getOutputStream().write(OK.getBytes(UTF_8));
    assertEquals(200, large.get().status());
  }

  @ParameterizedTest
  @ValueSource(strings = {"http", "https"})
  void requestToANodeThatHasStoppedIsUnsent(String scheme) throws Exception {
    Future<Transport.Response> first = send(scheme);
    Socket socket = accept(scheme);
    respond(socket, OK);
    first.get();
    accepted.getFirst().setSoLinger(true, 60); // close returns once the client's side knows of it
    close();
    Transport.Failure failure = failure(send(scheme));
    assertFalse(failure.maybeSent, failure::toString);
    assertFalse(failure.timedOut);
  }

  @ParameterizedTest
  @ValueSource(strings = {"", "garbage\r\n\r\n", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\ncut"})
  void requestWithoutAWholeResponseMayHaveBeenAccepted(String response) throws Exception {
    Future<Transport.Response> call = send("http");
    try (Socket socket = accept("http")) {
      respond(socket, response);
    }
    assertTrue(failure(call).maybeSent);
  }

  @Test
  void endlessResponseFails() throws Exception {
    Future<Transport.Response> call = send("http");
    Socket socket = accept("http");
    respond(socket, "HTTP/1.1 200 OK\r\n\r\n");
    assertThrows(IOException.class, () -> {
      while (true) {
        socket.getOutputStream().write(new byte[1 << 20]);
      }
    });
    assertTrue(failure(call).getMessage().contains("too large"));
  }

  @Test
  void deadlineCoversTheHandshakeTheWriteAndTheBody() throws Exception {
    Transport.Failure handshake = failure(send(url("https"), 0, 50)); // the kernel accepts the connection, and nothing responds
    assertTrue(handshake.timedOut && !handshake.maybeSent);
    close();
    listen();

    Future<Transport.Response> first = send("http");
    Socket socket = accept("http");
    respond(socket, OK);
    first.get();
    Future<Transport.Response> body = send(url("http"), 0, 1000); // shorter than the time that this connection's timer has left
    respond(socket, "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nslow");
    assertTrue(failure(body).timedOut && failure(body).maybeSent);

    assertTrue(failure(send(url("http"), 16 << 20, 50)).timedOut);
  }

  @Test
  void connectTimeoutCoversTheHandshakeButNotTheRequest() throws Exception {
    transport = transportOf(Assent.builder().sslContext(clientTls).connectTimeout(Duration.ofSeconds(1)));
    Future<Transport.Response> connected = send("http");
    Socket socket = accept("http");
    readHead(socket);
    Transport.Failure handshake = failure(send("https")); // the kernel accepts the connection, and nothing responds
    assertTrue(handshake.timedOut && !handshake.maybeSent);
    socket.getOutputStream().write(OK.getBytes(UTF_8));
    assertEquals(200, connected.get().status());
  }

  @ParameterizedTest
  @CsvSource({"localhost, local, true", "127.0.0.1, bank, false"})
  void handshakeNamesAHostButNoAddress(String host, String service, boolean named) throws Exception {
    Future<Transport.Response> call = send(url("https").replace("127.0.0.1", host), 0, PATIENT_MILLIS);
    SSLSocket socket = (SSLSocket) secure(accept("http"), service);
    respond(socket, OK);
    assertEquals(200, call.get().status());
    assertEquals(named ? List.of(new SNIHostName(host)) : List.of(), ((ExtendedSSLSession) socket.getSession()).getRequestedServerNames());
  }

  @Test
  void earlierDeadlineDoesNotEndALaterRequest() throws Exception {
    HttpConnection connection = new HttpConnection(new HttpTransport.Route(false, "127.0.0.1", 1, null), HttpTransport.Options.DEFAULT);
    synchronized (connection) { // keeps the timer from firing in between
      connection.closeAfter(1);
      connection.closeAfter(PATIENT_MILLIS);
    }
    assertTrue(failure(send(url("http"), 0, 100)).timedOut); // a later timer has fired
    assertFalse(connection.hasExpired());
    connection.close();
  }

  @ParameterizedTest
  @ValueSource(strings = {"http", "https"})
  void interruptEndsTheWait(String scheme) throws Exception {
    Future<Transport.Response> call = send(scheme);
    readHead(accept(scheme));
    caller.interrupt();
    assertInstanceOf(InterruptedException.class, assertThrows(ExecutionException.class, call::get).getCause());
  }

  @ParameterizedTest
  @ValueSource(strings = {"http", "https"})
  void rejectionArrivesThoughTheServerDoesNotReadTheBody(String scheme) throws Exception {
    Future<Transport.Response> call = send(url(scheme), 16 << 20, PATIENT_MILLIS);
    respond(accept(scheme), "HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n");
    assertEquals(413, call.get().status());

    Future<Transport.Response> next = send(scheme);
    respond(accept(scheme), OK); // the first connection is in the middle of a request
    assertEquals(200, next.get().status());
  }

  @Test
  void certificateForAnotherHostGetsNoRequest() throws Exception {
    Future<Transport.Response> call = send("https");
    assertThrows(IOException.class, () -> readHead(secure(accept("http"), "other")));
    assertFalse(failure(call).maybeSent);
  }

  @Test
  void untrustedCertificateGetsNoRequest() throws Exception {
    transport = HttpTransport.of(HttpTransport.Options.DEFAULT);
    Future<Transport.Response> call = send("https");
    assertThrows(IOException.class, () -> readHead(accept("https")));
    assertFalse(failure(call).maybeSent);
  }

  @Test
  void proxySeesItsLoginButNotTheTunneledToken() throws Exception {
    transport = transportOf(Assent.builder().sslContext(clientTls).proxyLogin("shop", "pw").connectTimeout(Duration.ofMinutes(1))
        .proxy(ProxySelector.of(InetSocketAddress.createUnresolved("127.0.0.1", server.getLocalPort()))));
    Future<Transport.Response> plain = send("http://127.0.0.1:1/v1/x", 0, PATIENT_MILLIS);
    String head = respond(accept("http"), OK);
    assertTrue(head.startsWith("POST http://127.0.0.1:1/v1/x HTTP/1.1\r\n") && head.contains(LOGIN), head);
    assertEquals(200, plain.get().status());

    Future<Transport.Response> refused = send("https://127.0.0.1/v1/x", 0, PATIENT_MILLIS);
    respond(accept("http"), "HTTP/1.1 407 Login\r\nContent-Length: 0\r\n\r\n");
    assertFalse(failure(refused).maybeSent);

    Future<Transport.Response> tunneled = send("https://127.0.0.1/v1/x", 0, PATIENT_MILLIS);
    Socket tunnel = accept("http");
    head = respond(tunnel, "HTTP/1.1 200 Connected\r\n\r\n");
    assertTrue(head.startsWith("CONNECT 127.0.0.1:443 HTTP/1.1\r\n") && head.contains(LOGIN) && !head.contains("Bearer"), head);
    head = respond(secure(tunnel, "bank"), OK);
    assertTrue(head.startsWith("POST /v1/x HTTP/1.1\r\n") && head.contains("Bearer t") && !head.contains(LOGIN), head);
    assertEquals(200, tunneled.get().status());
  }
}
