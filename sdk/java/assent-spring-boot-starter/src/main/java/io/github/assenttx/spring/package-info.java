/** Spring Boot annotations for transactions and participants. Their settings are {@link io.github.assenttx.spring.AssentProperties}. */
@NullMarked
package io.github.assenttx.spring;

import org.jspecify.annotations.NullMarked;
