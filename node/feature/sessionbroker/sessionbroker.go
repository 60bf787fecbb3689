// Package sessionbroker connects a client to a host for a session (node/feature/session). The
// connection uses end-to-end TLS, even if a voter relays it.
//
// A session is a command of sessionwire.Document, whose only step accepts one
// connection. The operator signs the host's name and ID, the account, and a key that the
// client generated for this session. Both sides authenticate before any session data is sent:
//
//   - The host presents the agent key from which its ID is derived, and the ticket.
//     With it, k voters attest that an operator requested exactly this session, and
//     that this ID has this name (raftfsm checks the pair). A voter therefore cannot
//     impersonate the host, whether it lies about names or relays the connection.
//   - The client signs the TLS channel binding with the key that the ticket names.
//     The host accepts only one such connection.
//
// The ticket and the connection can arrive in either order, because the client connects while
// the command is still being committed.
//
// Without a quorum, the root key can authorize a session instead: see emergency.go.
package sessionbroker

// maxWaiting limits the connections that are waiting for a ticket.
const maxWaiting = 256
