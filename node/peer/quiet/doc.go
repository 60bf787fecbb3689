// Package quiet lets the hosts of a large fleet omit heartbeats that carry no news, so that a
// voter's idle load does not grow with the fleet.
//
// If neither side has news, a voter excuses a host from heartbeats for up to rpc.MaxQuiet. The
// excuse ends early if the host's report changes, if the connection closes, or if the voter wakes
// the host because it has urgent news. The host then sends its next heartbeat on
// schedule, so such news spreads as fast as without excuses.
//
// Meanwhile, the voter counts each acknowledged TCP keepalive probe as a sign of life. That
// detects a stopped agent, a lost machine and a lost network, but not an agent that hangs: such
// a host stays online until its excuse ends.
package quiet
