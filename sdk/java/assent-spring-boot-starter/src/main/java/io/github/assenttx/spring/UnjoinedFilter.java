package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.Tx;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletOutputStream;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import java.io.PrintWriter;
import java.lang.System.Logger.Level;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import org.springframework.beans.factory.ObjectProvider;

/** Reports a request that names a transaction and succeeds without joining it. It may have written in autocommit mode. */
final class UnjoinedFilter implements Filter {
  private static final Set<String> READS = Set.of("GET", "HEAD", "OPTIONS");
  private static final String JOIN = ExpectedJoin.class.getName();

  private final ObjectProvider<Assent> assent;
  private final AssentProperties.Unjoined treatment;

  UnjoinedFilter(ObjectProvider<Assent> assent, AssentProperties.Unjoined treatment) {
    this.assent = assent;
    this.treatment = treatment;
  }

  @Override
  public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain) throws IOException, ServletException {
    if (request instanceof HttpServletRequest http && CurrentRequest.invitesJoin(http::getHeader)) {
      if (request.getAttribute(JOIN) == null) { // the first dispatch
        request.setAttribute(JOIN, ExpectedJoin.of(http.getHeader(Tx.HEADER)));
      }
      CheckedResponse checked = new CheckedResponse(http, (HttpServletResponse) response);
      chain.doFilter(request, checked);
      checked.check();
    } else {
      chain.doFilter(request, response);
    }
  }

  /** Checks before the first byte is sent, because the caller may commit as soon as it has a response. */
  private final class CheckedResponse extends HttpServletResponseWrapper {
    private final HttpServletRequest request;
    private final AtomicBoolean checked = new AtomicBoolean();

    CheckedResponse(HttpServletRequest request, HttpServletResponse response) {
      super(response);
      this.request = request;
    }

    void check() {
      ControllerCall.end(); // a session store writes when the response begins
      // An asynchronous request may still join, so it is checked at its last dispatch.
      if (checked.getAndSet(true) || READS.contains(request.getMethod()) || getStatus() >= SC_BAD_REQUEST || request.isAsyncStarted()
          || request.getAttribute(CurrentRequest.HANDLED) != null
          || request.getAttribute(JOIN) instanceof ExpectedJoin join && join.hasHappened()) {
        return;
      }
      String message = "NOT_JOINED: " + request.getMethod() + " " + request.getRequestURI() + " has the header " + Tx.HEADER
          + ", but its work is outside that transaction: add @AssentJoin or @AssentTransactional, or do not send the header";
      if (treatment == AssentProperties.Unjoined.REJECT) {
        assent.getObject().refuseJoin(request::getHeader);
        setContentLength(-1); // the length of the controller's result would truncate the error
        throw new IllegalStateException(message);
      }
      System.getLogger("io.github.assenttx").log(Level.WARNING, message);
    }

    @Override
    public ServletOutputStream getOutputStream() throws IOException {
      check();
      return super.getOutputStream();
    }

    @Override
    public PrintWriter getWriter() throws IOException {
      check();
      return super.getWriter();
    }

    @Override
    public void flushBuffer() throws IOException {
      check();
      super.flushBuffer();
    }

    @Override
    public void sendError(int status) throws IOException {
      ControllerCall.end();
      super.sendError(status);
    }

    @Override
    public void sendError(int status, String message) throws IOException {
      ControllerCall.end();
      super.sendError(status, message);
    }

    @Override
    public void sendRedirect(String location) throws IOException {
      check();
      super.sendRedirect(location);
    }
  }
}
