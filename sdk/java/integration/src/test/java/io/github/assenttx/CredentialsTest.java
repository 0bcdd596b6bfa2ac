package io.github.assenttx;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsParameters;
import com.sun.net.httpserver.HttpsServer;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLHandshakeException;
import javax.net.ssl.SSLParameters;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Tests the files that {@code assent secure} writes, and their rotation. */
class CredentialsTest {
  @TempDir
  private Path directory;

  private void assent(String... arguments) throws Exception {
    List<String> command = Stream.concat(Stream.of(System.getenv("ASSENT_BIN")), Stream.of(arguments)).toList();
    assertEquals(0, new ProcessBuilder(command).directory(directory.toFile()).start().waitFor());
  }

  private SSLContext context(String name) {
    return Tls.context(directory.resolve("s/ca.pem"), directory.resolve(name + ".pem"), directory.resolve(name + ".key"));
  }

  @Test
  void certificatesAuthenticateBothSides() throws Exception {
    assent("secure", "init", "s");
    assent("secure", "cert", "s", "--service", "bank=127.0.0.1");
    assent("secure", "cert", "s", "--client", "shop");
    HttpsServer server = HttpsServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    server.setHttpsConfigurator(new HttpsConfigurator(context("s/services/bank")) {
      @Override
      public void configure(HttpsParameters parameters) {
        SSLParameters tls = getSSLContext().getDefaultSSLParameters();
        tls.setNeedClientAuth(true);
        parameters.setSSLParameters(tls);
      }
    });
    server.createContext("/", exchange -> exchange.sendResponseHeaders(204, -1));
    server.start();
    try {
      HttpRequest request = HttpRequest.newBuilder(URI.create("https://127.0.0.1:" + server.getAddress().getPort() + "/")).build();
      HttpClient trusting = HttpClient.newBuilder().sslContext(context("s/clients/shop")).build();
      assertEquals(204, trusting.send(request, HttpResponse.BodyHandlers.discarding()).statusCode());
      HttpClient doubting = HttpClient.newBuilder().sslContext(Tls.context(null, null, null)).build();
      assertThrows(SSLHandshakeException.class, () -> doubting.send(request, HttpResponse.BodyHandlers.discarding()));
    } finally {
      server.stop(0);
    }
  }

  @Test
  void secretFileIsReadAgain() throws Exception {
    Path file = Files.writeString(Files.createTempFile(directory, "token", ""), "old\n");
    SecretFile<String> token = new SecretFile<>(file, Settings::token);
    assertEquals("old", token.get());
    Files.writeString(file, "new\n");
    Deadline deadline = Deadline.after(Duration.ofMinutes(1));
    while (token.get().equals("old")) {
      assertTrue(deadline.sleep(50));
    }
    assertEquals("new", token.get());
  }
}
