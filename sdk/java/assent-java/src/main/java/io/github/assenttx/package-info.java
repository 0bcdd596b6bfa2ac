/** The client ({@link io.github.assenttx.Assent}) and the participant ({@link io.github.assenttx.Participant}) of Assent. */
@NullMarked
package io.github.assenttx;

import org.jspecify.annotations.NullMarked;
