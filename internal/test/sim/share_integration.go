//go:build integration

package sim

const seedDivisor = 1
