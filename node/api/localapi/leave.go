package localapi

import (
	"context"
	"net/http"
	"time"

	"fleet/node/api/respond"
	"fleet/node/fleet"
)

// leavingTime is the timeout for Leave, which first stops and reports running commands, and
// may have to wait for a leader election.
const leavingTime = 2 * time.Minute

// registerLeaveRoute registers the Leave endpoint, for root and the agent's user. It flushes the
// response before stopping the agent.
func registerLeaveRoute(mux *http.ServeMux, l Agent) {
	mux.HandleFunc("POST "+pathOf("Leave"), func(w http.ResponseWriter, r *http.Request) {
		done, err := leave(l, w, r)
		if err != nil {
			respond.Error(w, err)
		}
		_ = http.NewResponseController(w).Flush() // the host has left even if the client has disconnected
		if done != nil {
			done()
		}
	})
}

// leave handles a Leave request. Once the host has left, done is non-nil even if the response
// failed, and the caller must call it to stop the agent.
func leave(l Agent, w http.ResponseWriter, r *http.Request) (done func(), err error) {
	if err := requireRootOrOwner(r.Context()); err != nil {
		return nil, err
	}

	var req fleet.LeaveRequest
	if err := readLocal(w, r, &req); err != nil {
		return nil, err
	}
	if err := http.NewResponseController(w).SetWriteDeadline(time.Now().Add(leavingTime)); err != nil {
		return nil, err
	}

	// Continue if the client disconnects, so that the host does not leave only partially.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), leavingTime)
	defer cancel()
	result, done, err := l.Leave(ctx, req)
	if err != nil {
		return nil, err
	}
	return done, respondJSON(w, result)
}
