//go:build !integration

package sim

// seedDivisor keeps the default tier quick.
const seedDivisor = 8
