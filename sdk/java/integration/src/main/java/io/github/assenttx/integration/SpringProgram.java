package io.github.assenttx.integration;

import io.github.assenttx.Call;
import io.github.assenttx.Database;
import io.github.assenttx.ExternalCall;
import io.github.assenttx.Json;
import io.github.assenttx.Refusal;
import io.github.assenttx.spring.AssentAction;
import io.github.assenttx.spring.AssentOperation;
import io.github.assenttx.spring.AssentUndo;
import io.github.assenttx.spring.AssentValidate;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.springframework.boot.Banner;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Profile;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** The conformance program for Spring Boot with JPA. Its argument is {@code participant} or {@code client [mybatis|template]}. */
@EnableAutoConfiguration
@Import(SpringProgram.Service.class)
public class SpringProgram implements Effects {
  private final EntityManager entities;
  private final DataSource source;

  SpringProgram(EntityManagerFactory factory, DataSource source) {
    this.entities = SharedEntityManagerCreator.createSharedEntityManager(factory);
    this.source = source;
  }

  public static void main(String[] arguments) throws Exception {
    SpringApplicationBuilder application = new SpringApplicationBuilder(SpringProgram.class).bannerMode(Banner.Mode.OFF)
        .profiles(arguments[0]).properties("logging.level.root=warn", "spring.data.jpa.repositories.enabled=false",
            "spring.datasource.hikari.minimum-idle=1", "spring.datasource.url=" + Postgres.fromVariable("DATABASE_URL").jdbcUrl());
    if (arguments[0].equals("client")) {
      ApplicationContext context = application.web(WebApplicationType.NONE).properties("assent.isolation=READ_COMMITTED").run();
      Effects effects = switch (arguments[arguments.length - 1]) {
        case "mybatis" -> MyBatisEffects.of(context.getBean(DataSource.class));
        case "template" -> new TemplateEffects(context.getBean(DataSource.class));
        default -> context.getBean(Effects.class);
      };
      new ClientProgram(context.getBean(Database.class), effects).serve();
    } else {
      application.properties("assent.participant.name=spring", "server.address=127.0.0.1", "server.port=" + System.getenv("PORT")).run();
    }
  }

  @Override
  public void insert(Connection db, String marker, int amount) {
    entities.persist(new Effect(marker, amount));
  }

  @Override
  public void execute(Connection db, String sql) {
    entities.createNativeQuery(sql).executeUpdate();
  }

  @Override
  public void commit(Connection db) throws SQLException {
    entities.flush();
    DataSourceUtils.getConnection(source).commit();
  }

  @RestController
  @Profile("participant")
  static class Service {
    private final Effects effects;
    private final DataSource source;

    Service(Effects effects, DataSource source) {
      this.effects = effects;
      this.source = source;
    }

    @GetMapping("/features")
    String features() {
      return FEATURES;
    }

    @GetMapping("/effects/{marker}")
    String sum(@PathVariable String marker) throws SQLException {
      return Effects.sum(source, marker);
    }

    @AssentOperation
    @AssentAction
    Json add(Json payload, Call call) throws Exception {
      return effects.perform(call.db(), payload);
    }

    @GetMapping("/block")
    String block() throws SQLException {
      return Effects.block(source);
    }

    @AssentAction(external = true)
    Charged charge(Charge charge, ExternalCall call) throws IOException {
      return Effects.charge(call, charge);
    }

    @AssentUndo("charge")
    void refund(Charge charge, ExternalCall call) throws IOException {
      Effects.refund(call, charge);
    }

    @AssentOperation
    @AssentAction(timeout = "7s")
    void bill(Bill bill, Call call) throws SQLException {
      effects.insert(call.db(), bill.marker(), 1);
    }

    @AssentUndo("bill")
    void cancel(Marked bill, Call call) throws SQLException {
      effects.insert(call.db(), bill.marker(), -1);
    }

    @AssentAction(external = true)
    Marked pay(Bill bill) {
      return Effects.pay(bill);
    }

    @AssentUndo("pay")
    void repay(Marked bill) {}

    @AssentValidate("add")
    void validate(Json payload) throws IOException {
      if (MAPPER.readTree(payload.toString()).path("op").asText().equals("refuse")) {
        throw Refusal.withCode("declined", "refused");
      }
    }

    @AssentUndo("add")
    void subtract(Json payload, Call call) throws Exception {
      effects.insert(call.db(), Effects.marker(payload), -1);
    }

    @AssentOperation
    void refuse(Json payload, Call call) throws Exception {
      add(payload, call);
    }

    @AssentOperation("throw")
    void fail(Json payload, Call call) throws Exception {
      add(payload, call);
    }

    @AssentOperation
    void slow(Json payload, Call call) throws Exception {
      add(payload, call);
    }

    @AssentOperation
    void violate(Json payload, Call call) throws Exception {
      add(payload, call);
    }

    @AssentOperation
    void conflict(Json payload, Call call) throws Exception {
      add(payload, call);
    }

    @AssentOperation
    void swallow(Json payload, Call call) throws Exception {
      add(payload, call);
    }

    @AssentOperation
    void commit(Json payload, Call call) throws Exception {
      add(payload, call);
    }
  }
}
