package io.github.assenttx.spring;

import java.lang.reflect.UndeclaredThrowableException;
import java.sql.SQLException;

/**
 * Runs the application's code inside Spring's commit. Spring rolls back only after an unchecked exception, but Kotlin and Lombok throw
 * checked ones without declaring them. Spring's cleanup would then commit a local transaction, or leave a JTA transaction on its thread.
 */
final class CommitSteps {
  interface Step {
    void run() throws SQLException;
  }

  private CommitSteps() {}

  static void run(Step step) {
    try {
      step.run();
    } catch (SQLException e) {
      throw LocalCommits.translate(e);
    } catch (RuntimeException | Error e) {
      throw e;
    } catch (Throwable e) {
      throw new UndeclaredThrowableException(e);
    }
  }
}
