//go:build planted_agentraft

package transport

import "fleet/node/fleet"

// Mutation test: any certificate of the fleet may open a Raft connection.
var raftClients = []fleet.Role{fleet.RoleQuorum, fleet.RoleAgent}
