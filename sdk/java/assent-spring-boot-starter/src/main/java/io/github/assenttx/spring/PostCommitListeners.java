package io.github.assenttx.spring;

import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.PersistenceException;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;
import org.hibernate.engine.spi.SessionFactoryImplementor;
import org.hibernate.event.service.spi.EventListenerRegistry;
import org.hibernate.event.spi.EventType;
import org.hibernate.event.spi.PostDeleteEvent;
import org.hibernate.event.spi.PostDeleteEventListener;
import org.hibernate.event.spi.PostInsertEvent;
import org.hibernate.event.spi.PostInsertEventListener;
import org.hibernate.event.spi.PostUpdateEvent;
import org.hibernate.event.spi.PostUpdateEventListener;
import org.hibernate.persister.entity.EntityPersister;

/**
 * Tells a branch when one of its writes queues a post-commit listener of Hibernate. The session's queue cannot say that, because bulk
 * updates and Envers put their clean-up there too. This class needs Hibernate and Spring ORM.
 */
final class PostCommitListeners implements PostInsertEventListener, PostUpdateEventListener, PostDeleteEventListener {
  private final EventListenerRegistry registry;

  private PostCommitListeners(EventListenerRegistry registry) {
    this.registry = registry;
  }

  static void watch(EntityManagerFactory factory) {
    SessionFactoryImplementor hibernate;
    try {
      hibernate = factory.unwrap(SessionFactoryImplementor.class);
    } catch (PersistenceException anotherProvider) {
      return;
    }
    EventListenerRegistry registry = hibernate.getEventEngine().getListenerRegistry();
    PostCommitListeners watcher = new PostCommitListeners(registry);
    watcher.append(EventType.POST_INSERT, watcher);
    watcher.append(EventType.POST_UPDATE, watcher);
    watcher.append(EventType.POST_DELETE, watcher);
  }

  /** Hibernate rejects a second listener of one class, as when two application contexts share a factory. */
  private <T> void append(EventType<T> type, T watcher) {
    List<T> present = new ArrayList<>();
    registry.getEventListenerGroup(type).fireEventOnEachListener(present, (listener, list) -> list.add(listener));
    if (present.stream().noneMatch(PostCommitListeners.class::isInstance)) {
      registry.getEventListenerGroup(type).appendListener(watcher);
    }
  }

  @Override
  public void onPostInsert(PostInsertEvent event) {
    report(EventType.POST_COMMIT_INSERT, listener -> listener.requiresPostCommitHandling(event.getPersister()));
  }

  @Override
  public void onPostUpdate(PostUpdateEvent event) {
    report(EventType.POST_COMMIT_UPDATE, listener -> listener.requiresPostCommitHandling(event.getPersister()));
  }

  @Override
  public void onPostDelete(PostDeleteEvent event) {
    report(EventType.POST_COMMIT_DELETE, listener -> listener.requiresPostCommitHandling(event.getPersister()));
  }

  @Override
  public boolean requiresPostCommitHandling(EntityPersister persister) {
    return false;
  }

  private <T> void report(EventType<T> type, Predicate<T> isQueued) {
    registry.getEventListenerGroup(type).fireEventOnEachListener(isQueued, (listener, queued) ->
        SpringTransaction.current().filter(branch -> queued.test(listener)).ifPresent(branch -> branch.awaitCommit(listener.getClass())));
  }
}
