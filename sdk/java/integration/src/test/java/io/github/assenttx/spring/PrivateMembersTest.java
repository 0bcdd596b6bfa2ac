package io.github.assenttx.spring;

import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.sql.Connection;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.transaction.event.TransactionalApplicationListener;
import org.springframework.util.ReflectionUtils;

/**
 * Fails when a framework drops something that {@link PrivateMembers} lists. AddOnsTest covers Spring Data Redis, JtaPoolsTest the
 * JdbcClient, and JtaJmsBoot4Test the JmsClient.
 */
class PrivateMembersTest {
  @Test
  void eventListenerStillHasItsField() throws ClassNotFoundException {
    PrivateMembers.Member member = PrivateMembers.EVENT_LISTENER;
    assertNotNull(ReflectionUtils.findField(Class.forName(member.owner()), member.name(), TransactionalApplicationListener.class),
        member + " is gone, so joins and operations would lose their after-commit listeners without an error");
  }

  @Test
  void lazyRoutingStillHasItsMembers() throws ClassNotFoundException {
    PrivateMembers.Member member = PrivateMembers.LAZY_TARGET;
    assertNotNull(ReflectionUtils.findField(Class.forName(member.owner()), member.name(), Connection.class),
        member + " is gone, so a local commit would be refused although the application has connected first");
    assertNotNull(ReflectionUtils.findMethod(AbstractRoutingDataSource.class, PrivateMembers.ROUTING_KEY));
  }

  @Test
  void secondLevelCacheStillHasItsClass() {
    assertTrue(AssentAutoConfiguration.isPresent(PrivateMembers.HIBERNATE_CACHE),
        PrivateMembers.HIBERNATE_CACHE + " is gone, so branches would no longer reject the second-level cache");
  }
}
