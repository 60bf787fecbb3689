package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"runtime"
	"strings"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/system/adminpipe"
	"fleet/node/trust/ops"
)

const localTimeout = 5 * time.Second

// Local speaks to the agent of this host over its socket; it needs no
// credential. Anyone whom the socket lets in can read; what looks into the
// agent, changes how it logs or takes the host out of the fleet is for root.
type Local struct {
	socket string
	http   *http.Client // bounded by localTimeout
	long   *http.Client // bounded by the context alone
}

// OpenLocal names the socket; nothing is dialled yet.
func OpenLocal(socket string) *Local {
	transport := socketTransport(socket)
	return &Local{
		socket: socket, http: &http.Client{Timeout: localTimeout, Transport: transport}, long: &http.Client{Transport: transport},
	}
}

func socketTransport(socket string) *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return adminpipe.Dial(ctx, socket)
		},
		DisableKeepAlives: true,
	}
}

// SetLogLevel changes what the agent logs.
func (l *Local) SetLogLevel(ctx context.Context, req fleet.SetLogLevelRequest) (*fleet.LogLevels, error) {
	var levels fleet.LogLevels
	return &levels, l.post(ctx, l.http, "SetLogLevel", req, &levels)
}

// LogLevels are those that count now.
func (l *Local) LogLevels(ctx context.Context) (*fleet.LogLevels, error) {
	var levels fleet.LogLevels
	return &levels, l.get(ctx, "LogLevels", &levels)
}

// RuntimeFacts are figures of the agent's process.
func (l *Local) RuntimeFacts(ctx context.Context) (*fleet.RuntimeFacts, error) {
	var f fleet.RuntimeFacts
	return &f, l.get(ctx, "RuntimeFacts", &f)
}

// Leave takes this host out of its fleet; it waits for the quorum as long as
// ctx does.
func (l *Local) Leave(ctx context.Context, req fleet.LeaveRequest) (*fleet.LeaveResult, error) {
	var result fleet.LeaveResult
	return &result, l.post(ctx, l.long, "Leave", req, &result)
}

// Appoint has the fleet take an operator whom the root key appoints; it waits for
// the quorum as long as ctx does.
func (l *Local) Appoint(ctx context.Context, req fleet.AppointOperatorRequest) (*fleet.CreateOperatorResult, error) {
	var result fleet.CreateOperatorResult
	return &result, l.post(ctx, l.long, "AppointOperator", req, &result)
}

// ConfirmRootKey starts or withdraws this voter's part in replacing a lost root key.
func (l *Local) ConfirmRootKey(ctx context.Context, req fleet.ConfirmRootKeyRequest) (*fleet.RootKeyConfirmation, error) {
	var result fleet.RootKeyConfirmation
	return &result, l.post(ctx, l.http, "ConfirmRootKey", req, &result)
}

// trust returns the agent's trust.json, or nil.
func (l *Local) trust(ctx context.Context) []byte {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var result fleet.GetTrustResult
	if l == nil || !l.there() || l.get(ctx, ops.LocalTrust.Name, &result) != nil {
		return nil
	}
	return result.Trust
}

// maxProfile bounds what is read of a profile.
const maxProfile = 256 << 20

// Profile writes a profile of the agent to w, as net/http/pprof makes them;
// query is such as "seconds=10" or "debug=2".
func (l *Local) Profile(ctx context.Context, name, query string, w io.Writer) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+LocalHost+"/debug/pprof/"+url.PathEscape(name)+"?"+query, nil)
	if err != nil {
		return fmt.Errorf("make request: %w", err)
	}
	res, err := l.long.Do(req)
	if err != nil {
		return l.dialError(err)
	}
	defer res.Body.Close() //nolint:errcheck // nothing is written
	if res.StatusCode != http.StatusOK {
		b, err := bounded.Read(res.Body, maxAnswer)
		if err != nil {
			return fmt.Errorf("read response to %s: %w", l.socket, err)
		}
		return ParseError(res.StatusCode, b)
	}
	if _, err := io.Copy(w, bounded.Reader(res.Body, maxProfile)); err != nil {
		return fmt.Errorf("read profile of %s: %w", l.socket, err)
	}
	return nil
}

// there reports whether there is a socket, whether it answers or not.
func (l *Local) there() bool {
	_, err := os.Stat(l.socket)
	return !errors.Is(err, fs.ErrNotExist) || adminpipe.Exists(l.socket)
}

// Status is what the host says of itself.
func (l *Local) Status(ctx context.Context) (*fleet.LocalStatus, error) {
	var s fleet.LocalStatus
	return &s, l.get(ctx, ops.LocalStatus.Name, &s)
}

// Nodes is the host's own copy of the fleet's list.
func (l *Local) Nodes(ctx context.Context) (*fleet.LocalNodes, error) {
	var n fleet.LocalNodes
	return &n, l.get(ctx, ops.LocalNodes.Name, &n)
}

// Health asks the agent whether the fleet can decide.
func (l *Local) Health(ctx context.Context) (*fleet.Health, error) {
	var h fleet.Health
	return &h, l.get(ctx, ops.LocalHealth.Name, &h)
}

func (l *Local) get(ctx context.Context, operation string, into any) error {
	return l.do(ctx, l.http, http.MethodGet, PathPrefix+operation, nil, into)
}

func (l *Local) post(ctx context.Context, with *http.Client, operation string, req, into any) error {
	body, err := json.Marshal(req)
	if err != nil {
		return fmt.Errorf("encode: %w", err)
	}
	return l.do(ctx, with, http.MethodPost, PathPrefix+operation, body, into)
}

func (l *Local) do(ctx context.Context, with *http.Client, method, path string, body []byte, into any) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+LocalHost+path, bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("make request: %w", err)
	}
	res, err := with.Do(req)
	if err != nil {
		return l.dialError(err)
	}
	defer res.Body.Close() //nolint:errcheck // nothing is written
	b, err := bounded.Read(res.Body, maxAnswer)
	if err != nil {
		return fmt.Errorf("read response to %s: %w", l.socket, err)
	}
	if res.StatusCode != http.StatusOK {
		return explainOldAgent(strings.TrimPrefix(path, PathPrefix), ParseError(res.StatusCode, b))
	}
	if err := json.Unmarshal(b, into); err != nil {
		return fmt.Errorf("response to %s: %w", l.socket, err)
	}
	return nil
}

// LocalHost is the only Host that the local socket answers to: a page in a
// browser that was made to talk to it would name another.
const LocalHost = "local.fleet"

func (l *Local) dialError(err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED):
		return fleet.Errorf(fleet.Unavailable, "no agent runs on this host (no answer at %s)", l.socket).
			WithHint("start it with fleet agent --service (or fleet agent in the foreground), or specify its socket with --socket PATH; " +
				"on a new host, run fleet init or fleet join first")
	case errors.Is(err, fs.ErrPermission) && runtime.GOOS == "windows":
		return fleet.Errorf(fleet.Denied, "permission denied for the agent socket %s", l.socket).WithHint("run the command in an elevated terminal")
	case errors.Is(err, fs.ErrPermission):
		return fleet.Errorf(fleet.Denied, "permission denied for the agent socket %s", l.socket).
			WithHint("run the command with sudo, or as a member of the fleet group; if that group is missing, create it and restart the agent")
	}
	return fleet.Errorf(fleet.Unavailable, "the agent at %s: %w", l.socket, unwrapURL(err))
}
