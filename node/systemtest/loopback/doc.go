// Package loopback has the tests and benchmarks that need real time and real sockets. Most of them run
// a fleet in one process (node/devfleet). BenchmarkScale starts real voters, and TestServeLargeFleet
// serves the benchmark of the web console.
package loopback
