package io.github.assenttx.spring;

import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.jms.annotation.JmsListener;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/** Recognizes the methods with {@code @JmsListener}, whose transactions their containers begin for them. */
final class JmsListenerMethods {
  private JmsListenerMethods() {}

  /** Takes the name that Spring gives the transaction of a {@code @Transactional} method: its class, a dot, and the method. */
  static boolean includes(@Nullable String transaction) {
    if (transaction == null || !transaction.contains(".")) {
      return false;
    }
    int dot = transaction.lastIndexOf('.');
    String name = transaction.substring(dot + 1);
    try {
      return Stream.of(ReflectionUtils.getAllDeclaredMethods(ClassUtils.forName(transaction.substring(0, dot), null)))
          .filter(method -> method.getName().equals(name))
          .anyMatch(method -> MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY).isPresent(JmsListener.class));
    } catch (ClassNotFoundException e) { // a TransactionTemplate may have any name
      return false;
    }
  }
}
