// Package hosts tests how hosts belong to a simulated fleet (node/sim): their certificates and clones,
// addresses, gossip and heartbeats, the access of operators, and upgrades.
package hosts
