package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.Operation;
import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.OptimisticLockException;
import jakarta.persistence.Version;
import java.nio.file.Path;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CancellationException;
import org.hibernate.SessionFactory;
import org.hibernate.cfg.Configuration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** Hibernate's optimistic locking must notice every phase of a declared change that writes its row. */
@Timeout(300)
class VersionedRowTest {
  private static final long OPENING = 100;
  private static final long AMOUNT = 30;

  private enum Moment { BEFORE, RESERVED, AFTER }

  @Entity(name = "wallet")
  static class Wallet {
    @Id
    int id;
    long cents;
    @Version
    int version;
  }

  /** Loads a wallet at one moment of a change, and saves it with one more cent at a later one. */
  private static final class Editor {
    private final SessionFactory orm;
    private final int id;
    private final Moment loadAt;
    private final Moment saveAt;
    private Wallet loaded = new Wallet();
    private long saved;

    Editor(SessionFactory orm, int id, Moment loadAt, Moment saveAt) {
      this.orm = orm;
      this.id = id;
      this.loadAt = loadAt;
      this.saveAt = saveAt;
    }

    Wallet stored() {
      return orm.fromTransaction(session -> session.find(Wallet.class, id));
    }

    void reach(Moment moment) {
      if (moment == loadAt) {
        loaded = stored();
      } else if (moment == saveAt) {
        boolean stale = loaded.cents != stored().cents;
        loaded.cents++;
        try {
          orm.inTransaction(session -> session.merge(loaded));
        } catch (OptimisticLockException expected) {
          return;
        }
        assertFalse(stale, "a wallet that was loaded " + loadAt + " was saved " + saveAt);
        saved = 1;
      }
    }
  }

  @Test
  @SuppressWarnings("try") // the agent is only closed
  void staleSaveFailsInEveryInterleaving(@TempDir Path directory) throws Exception {
    String operations = """
        operations:
          take: {take: wallet.cents, by: id, version: version}
          give: {give: wallet.cents, by: id, version: version}
        """;
    try (Servers servers = new Servers("CREATE TABLE note (id int)")) {
      Postgres wallets = servers.createDatabase("CREATE TABLE wallet (id int PRIMARY KEY, cents bigint NOT NULL, version int NOT NULL)");
      try (AutoCloseable agent = DeclaredChangeTest.startBank(servers.coordinator.url(), wallets, operations, directory);
          HikariDataSource shop = servers.database.pool(2);
          SessionFactory orm = new Configuration().addAnnotatedClass(Wallet.class)
              .setProperty("hibernate.connection.url", wallets.jdbcUrl()).buildSessionFactory()) {
        Await.equal(200, () -> DeclaredChangeTest.status(servers, "bank"));
        Assent assent = servers.coordinator.client().build();
        int id = 0;
        for (String op : List.of("take", "give")) {
          for (boolean confirmed : List.of(true, false)) {
            for (List<Moment> at : List.of(List.of(Moment.BEFORE, Moment.RESERVED), List.of(Moment.BEFORE, Moment.AFTER),
                List.of(Moment.RESERVED, Moment.AFTER))) {
              id++;
              wallets.query("INSERT INTO wallet VALUES (" + id + ", " + OPENING + ", 0)");
              Editor editor = new Editor(orm, id, at.get(0), at.get(1));
              editor.reach(Moment.BEFORE);
              change(assent, shop, op, confirmed, editor);
              Await.equal(List.of("0"), () -> wallets.query("SELECT count(*) FROM assent_outcome WHERE state = 'prepared'"));
              editor.reach(Moment.AFTER);
              long change = op.equals("give") ? AMOUNT : -AMOUNT;
              assertEquals(OPENING + editor.saved + (confirmed ? change : 0), editor.stored().cents, op + " " + confirmed + " " + at);
            }
          }
        }
      }
    }
  }

  private static void change(Assent assent, HikariDataSource shop, String op, boolean confirmed, Editor editor) throws SQLException {
    try {
      assent.commit("shop-db", shop, (db, operations) -> {
        Postgres.update(db, "INSERT INTO note VALUES (?)", editor.id);
        operations.add(Operation.of("bank", Map.of("op", op, "id", editor.id, "amount", AMOUNT)));
        operations.beforeCommit(prepared -> {
          editor.reach(Moment.RESERVED);
          if (!confirmed) {
            throw new CancellationException();
          }
        });
        return true;
      });
    } catch (CancellationException expected) {
      assertFalse(confirmed);
    }
  }
}
