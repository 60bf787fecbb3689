// Package commands tests the life of a command on simulated fleets (node/sim): delivery, relays, rate
// control, cancellation, results and output, while hosts and leaders are killed or cut off.
package commands
