// Package sdks tests the SDKs in sdk/ against a real coordinator and PostgreSQL. It runs the scripts of each
// SDK, and audits transfers that cross all languages while processes are killed. TestCheckout audits orders while each
// SDK's service gains a field, the leader is killed, and the provider is slow.
//
// These tests need Node.js, Python, a JDK and Maven, so they have the build tag "integration". Run them with
// `make test-sdks`, which bypasses Go's test cache: the cache does not know which files the scripts read.
// If ASSENT_BIN is set, they use that binary instead of building one.
//
// TestGeneratedClient, with the tag "deep", tests the clients that users generate from api/openapi.json instead.
// The tests on MySQL have the tag "servers"; `make test-servers PARTS=mysql-8.4` runs them.
// Without a tag, only the audit itself is tested.
package sdks
