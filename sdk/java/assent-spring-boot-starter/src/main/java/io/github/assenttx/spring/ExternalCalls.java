package io.github.assenttx.spring;

import jakarta.servlet.AsyncContext;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.lang.System.Logger.Level;
import org.springframework.core.task.TaskDecorator;
import org.springframework.core.task.support.ContextPropagatingTaskDecorator;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/**
 * Moves the calls of external actions to virtual threads. A slow provider could otherwise occupy all of the web server's threads, which the
 * commits and the application's own requests need. A call keeps its request scope, and what Micrometer propagates, such as its trace.
 */
final class ExternalCalls {
  private static final TaskDecorator CONTEXT = AssentAutoConfiguration.isPresent("io.micrometer.context.ContextSnapshotFactory")
      ? new ContextPropagatingTaskDecorator() : task -> task;

  interface Work {
    void run() throws IOException;
  }

  private ExternalCalls() {}

  static void run(HttpServletRequest request, HttpServletResponse response, Work work) throws IOException {
    if (Thread.currentThread().isVirtual() || !request.isAsyncSupported()) {
      work.run();
      return;
    }
    AsyncContext async = request.startAsync(request, response);
    async.setTimeout(0); // the coordinator applies the action's timeout
    Thread.startVirtualThread(CONTEXT.decorate(() -> {
      ServletRequestAttributes scope = new ServletRequestAttributes(request, response);
      RequestContextHolder.setRequestAttributes(scope);
      try {
        work.run();
      } catch (IOException e) {
        System.getLogger("io.github.assenttx").log(Level.DEBUG, "the coordinator has disconnected, and will retry its call", e);
        fail(response);
      } catch (RuntimeException | Error e) {
        fail(response);
        throw e;
      } finally {
        scope.requestCompleted();
        complete(async);
      }
    }));
  }

  /** The default status is 200, which the coordinator would take for a success. */
  private static void fail(HttpServletResponse response) {
    if (!response.isCommitted()) {
      response.setStatus(HttpServletResponse.SC_INTERNAL_SERVER_ERROR);
    }
  }

  private static void complete(AsyncContext async) {
    try {
      async.complete();
    } catch (IllegalStateException e) {
      System.getLogger("io.github.assenttx").log(Level.DEBUG, "the web server has already ended the request", e);
    }
  }
}
