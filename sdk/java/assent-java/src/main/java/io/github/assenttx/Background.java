package io.github.assenttx;

import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;

/** The daemon threads that send heartbeats and renewals. They end when they are idle, so a client needs no closing. */
final class Background {
  private static final ThreadFactory DAEMONS = task -> {
    Thread thread = new Thread(task, "assent");
    thread.setDaemon(true);
    return thread;
  };
  private static final ScheduledThreadPoolExecutor TIMER = new ScheduledThreadPoolExecutor(1, DAEMONS);
  static final ExecutorService WORKERS = Executors.newCachedThreadPool(DAEMONS);

  static {
    TIMER.setRemoveOnCancelPolicy(true);
    TIMER.setKeepAliveTime(1, TimeUnit.MINUTES);
    TIMER.allowCoreThreadTimeOut(true);
  }

  private Background() {}

  /** Runs a task, which may block, after a delay. */
  static Future<?> after(long millis, Runnable task) {
    return TIMER.schedule(() -> WORKERS.execute(task), millis, TimeUnit.MILLISECONDS);
  }
}
