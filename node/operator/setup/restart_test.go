package setup

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/service"
)

// A stoppingManager reports a service as stopping for some calls of Status, and then as running.
type stoppingManager struct {
	service.Manager
	callsLeft int
}

func (m *stoppingManager) Status(context.Context) (service.Status, error) {
	if m.callsLeft > 0 {
		m.callsLeft--
		return service.Status{Installed: true, State: "deactivating (stop-sigterm)"}, nil
	}
	return service.Status{Installed: true, Running: true}, nil
}

// serveReadyAgent returns the socket of an agent that always reports a quorum.
func serveReadyAgent(t *testing.T) string {
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
	testcheck.NoError(t, err)
	alwaysReady := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"QuorumReachable": true}`) }
	agent := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(alwaysReady)}}
	agent.Start()
	t.Cleanup(agent.Close)
	return socket
}

func TestOldAgentIsNotReady(t *testing.T) {
	manager := &stoppingManager{callsLeft: 2}
	plan := &Plan{Manager: manager, socket: serveReadyAgent(t), running: true}
	testcheck.NoError(t, plan.awaitReady(t.Context(), time.Minute, 0))
	if manager.callsLeft > 0 {
		t.Error("the service counted as ready while the previous agent was stopping")
	}
}

// An inactiveManager reports a service that has not started.
type inactiveManager struct {
	service.Manager
	queued bool
}

func (m inactiveManager) Status(context.Context) (service.Status, error) {
	return service.Status{Installed: true, State: "inactive (dead)", Queued: m.queued}, nil
}

func (inactiveManager) Commands() (restart, logs string)            { return "", "" }
func (inactiveManager) Install(context.Context, service.Spec) error { return nil }
func (inactiveManager) Start(context.Context) error                 { return nil }

// Someone has started an agent by hand. Its response says nothing about the service, which could not start.
func TestAgentOutsideTheServiceIsNotReady(t *testing.T) {
	plan := &Plan{Manager: inactiveManager{}, socket: serveReadyAgent(t)}

	_, _, err := plan.Apply(t.Context(), time.Minute)

	testcheck.Error(t, err, fleet.Conflict, "running outside the service")
}

func TestQueuedStartIsNotACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plan := &Plan{socket: filepath.Join(t.TempDir(), "s")}

		plan.Manager = inactiveManager{queued: true}
		testcheck.Error(t, plan.awaitReady(t.Context(), time.Minute, 0), fleet.Unavailable, "did not respond")

		plan.Manager = inactiveManager{}
		testcheck.Error(t, plan.awaitReady(t.Context(), time.Minute, 0), fleet.Unavailable, "does not stay running")
	})
}
