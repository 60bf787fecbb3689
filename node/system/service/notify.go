package service

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"sync"
	"time"

	"fleet/node/lib/logging"
)

// Notifier reports this process's state to its service manager, as sd_notify(3) does. Without
// a service manager, all calls do nothing.
type Notifier struct {
	socket string
	every  time.Duration

	// These are set only in a Windows service. There is no hook for stopping: the manager either
	// requested the stop or sees the exit.
	ready  func()
	events logging.Events
}

// NewNotifier returns a Notifier configured from the service manager's environment variables.
func NewNotifier(getenv func(string) string) *Notifier {
	n := &Notifier{socket: getenv("NOTIFY_SOCKET")}
	usec, err := strconv.ParseInt(getenv("WATCHDOG_USEC"), 10, 64)
	hasWatchdog := err == nil && usec > 0 && n.socket != ""
	pid := getenv("WATCHDOG_PID")
	forThisProcess := pid == "" || pid == strconv.Itoa(os.Getpid())
	if hasWatchdog && forThisProcess {
		n.every = time.Duration(usec) * time.Microsecond / 3
	}
	return n
}

// startExtension is how much time each startup timeout extension requests.
const startExtension = 3 * time.Minute

// Starting keeps extending the startup timeout until the returned function is called.
// Otherwise a slow start would cause a restart loop.
func (n *Notifier) Starting(onResult func(error)) (started func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		ticker := time.NewTicker(startExtension / 3)
		defer ticker.Stop()
		for {
			onResult(n.send(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", startExtension.Microseconds())))
			select {
			case <-ticker.C:
			case <-ctx.Done():
				return
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// Ready reports that the agent is serving, with a human-readable status.
func (n *Notifier) Ready(state string) error {
	if n.ready != nil {
		n.ready()
	}
	return n.send("READY=1\nSTATUS=" + state)
}

// Events returns the Windows event log if the agent should log there, or nil.
func (n *Notifier) Events() logging.Events { return n.events }

// State sets the human-readable service status.
func (n *Notifier) State(state string) error { return n.send("STATUS=" + state) }

// Stopping reports that the agent is shutting down.
func (n *Notifier) Stopping() error { return n.send("STOPPING=1\nSTATUS=stopping") }

// Alive pings the watchdog. The manager kills the agent unless it is called every Interval.
func (n *Notifier) Alive() error { return n.send("WATCHDOG=1") }

// Interval returns how often to call Alive, or 0 if there is no watchdog.
func (n *Notifier) Interval() time.Duration { return n.every }

func (n *Notifier) send(message string) error {
	if n.socket == "" {
		return nil
	}
	// Both package net and systemd treat a leading @ as an abstract socket.
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: n.socket, Net: "unixgram"})
	if err != nil {
		return fmt.Errorf("notify the service manager: %w", err)
	}
	_, err = conn.Write([]byte(message))
	if err = errors.Join(err, conn.Close()); err != nil {
		return fmt.Errorf("notify the service manager: %w", err)
	}
	return nil
}
