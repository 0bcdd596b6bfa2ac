/** Support for tests of applications. It depends on no test framework. */
@NullMarked
package io.github.assenttx.test;

import org.jspecify.annotations.NullMarked;
