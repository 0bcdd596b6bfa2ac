package io.github.assenttx;

import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/**
 * Finds the statements that would end a transaction, or undo a part of it, before they are sent. A test afterwards comes too late for a
 * COMMIT. This is no parser: {@link JointBranch#isStillOpen} and the mark notice most other forms once they have run.
 */
final class SqlScanner {
  /** What may precede a keyword. MySQL runs the content of a comment that begins with an exclamation mark, as in a dump. */
  private static final String GAP = "(?: [\\s;] | /\\*M?!\\d* | /\\*.*?\\*/ | (?:--|\\#)[^\\n]* )*+";
  private static final Pattern ENDING = keywords("~ ( (ROLLBACK ~ (?:(?:WORK|TRANSACTION) ~)? TO) | ROLLBACK | COMMIT | END | ABORT"
      + " | PREPARE\\s+TRANSACTION )\\b");
  /** What MySQL and MariaDB refuse in an XA transaction. In a plain one, it commits the earlier work, even if it then fails. */
  private static final Pattern MYSQL_COMMITTING = keywords("""
      ~ (?: SET\\s+STATEMENT\\b [^'"]*? \\bFOR\\b ~ )?+
      ( COMMIT | START | BEGIN(?!\\s+NOT\\b) | LOCK | SET\\b [^'"]*? (?<![^@]@)\\bAUTOCOMMIT(?=\\s*:?=(?!\\s*(?:0|OFF|FALSE)))
      | CREATE(?! ~ (?:OR\\s+REPLACE ~)? TEMPORARY\\b) | DROP(?! ~ (?:TEMPORARY|PREPARE)\\b) | ALTER | RENAME | TRUNCATE
      | ANALYZE\\s+(?:TABLES?|LOCAL|NO_WRITE_TO_BINLOG) | CHECK | OPTIMIZE | REPAIR | FLUSH | RESET | CACHE | LOAD\\s+INDEX
      | GRANT | REVOKE | SET\\s+PASSWORD | INSTALL | UNINSTALL )\\b""");
  /** Skips PostgreSQL's quotes and comments to find a further statement. An END may just close a function's BEGIN ATOMIC. */
  private static final Pattern POSTGRES_TOKEN = keywords("""
      \\bE' (?: [^'\\\\]++ | \\\\. | '' )*+ ' | '[^']*+' | "[^"]*+" | (?<![\\w$]) (\\$ (?:[\\p{L}_][\\p{L}\\w]*)? \\$) .*? (?-i:\\1)
      | /\\*.*?\\*/ | --[^\\n]* | (?<separator> ; (?! ~ END\\b) )""");

  /** What a statement does to its transaction. */
  enum Effect { IMPLICIT_COMMIT, END, ROLLBACK_TO_SAVEPOINT }

  /** {@code keywords} are as the statement spells them. */
  record Control(Effect effect, String keywords) {}

  private SqlScanner() {}

  /** In {@code regex}, a tilde stands for {@link #GAP}. */
  private static Pattern keywords(String regex) {
    return Pattern.compile(regex.replace("~", GAP), Pattern.CASE_INSENSITIVE | Pattern.COMMENTS | Pattern.DOTALL);
  }

  /** Reads only the first statement, because a routine's body has semicolons and is not quoted. */
  static @Nullable Control scanMySql(String sql) {
    Matcher committing = MYSQL_COMMITTING.matcher(sql);
    return committing.lookingAt() ? new Control(Effect.IMPLICIT_COMMIT, committing.group(1)) : controlAt(sql, 0);
  }

  /** Reads every statement. One that ends the transaction takes precedence over a rollback to a savepoint. */
  static @Nullable Control scanPostgres(String sql) {
    Control found = controlAt(sql, 0);
    if (sql.contains(";")) {
      for (Matcher token = POSTGRES_TOKEN.matcher(sql); (found == null || found.effect != Effect.END) && token.find();) {
        if (token.group("separator") != null && controlAt(sql, token.end()) instanceof Control next) {
          found = next;
        }
      }
    }
    return found;
  }

  private static @Nullable Control controlAt(String sql, int start) {
    Matcher ending = ENDING.matcher(sql).region(start, sql.length());
    return ending.lookingAt() ? new Control(ending.group(2) == null ? Effect.END : Effect.ROLLBACK_TO_SAVEPOINT, ending.group(1)) : null;
  }
}
