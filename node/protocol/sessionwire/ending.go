package sessionwire

import "time"

// MaxUnconfirmed is how long a session, or the jobs of a personal account, continue while no voter
// confirms their operator's access. It bounds how long they can outlive a revocation.
const MaxUnconfirmed = 15 * time.Minute

// Ending is how a session ended. The values are stored and shown to users.
type Ending string

// The ways in which a session ends. Only Killed ends detached processes.
const (
	Closed          Ending = "closed"       // the client left after its commands had exited
	Disconnected    Ending = "disconnected" // the client left while a command was running
	Denied          Ending = "denied"       // by the host's login policy
	IdleTimeout     Ending = "idle-timeout"
	TimeLimit       Ending = "time-limit"
	AgentStopped    Ending = "agent-stopped"
	RecordingFailed Ending = "recording-failed"
	LoginLost       Ending = "login-lost" // the login process failed, or was killed on the host
	Expired         Ending = "expired"    // the operator's access ended without a revocation
	CutOff          Ending = "cut-off"    // no voter confirmed the operator's access in time
	Killed          Ending = "killed"
)
