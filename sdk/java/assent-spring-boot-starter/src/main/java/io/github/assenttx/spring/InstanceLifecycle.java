package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import io.github.assenttx.Participant;
import io.github.assenttx.Registration;
import java.lang.System.Logger.Level;
import org.jspecify.annotations.Nullable;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.SmartLifecycle;

/** Registers the participant. Its phase is the last, so it starts after the web server and stops before it. */
final class InstanceLifecycle implements SmartLifecycle {
  private final ConfigurableApplicationContext context;
  private final AssentProperties.Service service;
  private volatile @Nullable Registration registration;

  InstanceLifecycle(ConfigurableApplicationContext context, AssentProperties.Service service) {
    this.context = context;
    this.service = service;
  }

  @Override
  public void start() {
    String port = context.getEnvironment().getProperty("local.server.port");
    String url = service.url();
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

  @Override
  public void stop() {
    Registration running = registration;
    registration = null;
    if (running != null) {
      running.close();
    }
  }

  @Override
  public boolean isRunning() {
    return registration != null;
  }
}
