package io.github.assenttx.spring;

import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.bind.AbstractBindHandler;
import org.springframework.boot.context.properties.bind.BindContext;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;

/** Adjusts Spring Boot's rejection of unknown properties, which {@link AssentProperties} turns on. */
final class PropertyCheck extends AbstractBindHandler {
  private static final ConfigurationPropertyName PREFIX = ConfigurationPropertyName.of("assent");

  PropertyCheck(BindHandler parent) {
    super(parent);
  }

  @Override
  public void onFinish(ConfigurationPropertyName name, Bindable<?> target, BindContext context, @Nullable Object result) throws Exception {
    if (result == null && PREFIX.isAncestorOf(name)) {
      // A known property with an empty value, as in assent.deadline=${DEADLINE:}, binds nothing. Spring Boot would call it unknown.
      super.onSuccess(name, target, context, "");
    }
    super.onFinish(name, target, context, result);
  }
}
