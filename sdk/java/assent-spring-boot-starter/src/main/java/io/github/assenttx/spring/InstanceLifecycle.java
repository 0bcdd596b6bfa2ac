package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.Listener;
import io.github.assenttx.Participant;
import io.github.assenttx.Registration;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.System.Logger.Level;
import java.net.InetSocketAddress;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.SmartLifecycle;

/**
 * Registers the participant. Its phase is the last, so it starts after the web server and stops before it. It stops synchronously, so
 * Spring's timeout for a phase does not cut short its wait for external calls.
 */
final class InstanceLifecycle implements SmartLifecycle, DisposableBean {
  private final ConfigurableApplicationContext context;
  private final AssentProperties.Service service;
  private volatile @Nullable Registration registration;
  private volatile @Nullable Listener listener;

  InstanceLifecycle(ConfigurableApplicationContext context, AssentProperties.Service service) {
    this.context = context;
    this.service = service;
  }

  @Override
  public void start() {
    String port = context.getEnvironment().getProperty("local.server.port");
    String url = service.url();
    if (service.listen() != null) {
      url = Objects.requireNonNullElse(url, listen(service.listen()).url());
    }
    if (url == null && port != null) {
      url = "http://127.0.0.1:" + port + context.getEnvironment().getProperty("server.servlet.context-path", "") + service.path();
    }
    if (url == null) {
      System.getLogger("io.github.assenttx").log(Level.WARNING,
          "{0} is not registered: there is no embedded web server, and assent.participant.url is not set", service.name());
      return;
    }
    registration = context.getBean(Participant.class).register(context.getBean(Assent.class), url);
  }

  private Listener listen(String hostAndPort) {
    Listener running = listener;
    if (running == null) {
      Matcher address = Pattern.compile("(.+):([0-9]{1,5})").matcher(hostAndPort);
      if (!address.matches()) {
        throw new IllegalStateException("assent.participant.listen must look like 127.0.0.1:8081");
      }
      try {
        running = context.getBean(Participant.class)
            .listen(new InetSocketAddress(address.group(1), Integer.parseInt(address.group(2))), service.path());
      } catch (IOException e) {
        throw new UncheckedIOException("cannot listen on " + hostAndPort + ": check assent.participant.listen", e);
      }
      listener = running;
    }
    return running;
  }

  /** The listener outlasts the web server, whose last requests may still need the participant. */
  @Override
  public void destroy() {
    Listener running = listener;
    if (running != null) {
      running.close();
    }
  }

  @Override
  public void stop() {
    Registration running = registration;
    registration = null;
    if (running != null) {
      running.close();
    }
  }

  boolean isRegistered() {
    Registration running = registration;
    return running != null && running.isRegistered();
  }

  @Override
  public boolean isRunning() {
    return registration != null;
  }
}
