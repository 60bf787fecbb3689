// Package year runs months of random operations and faults on a simulated fleet (node/sim), and compares
// the fleet with a model. It needs Linux. docs/internals/reliability.md describes its checks.
package year
