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
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/errno"
	"fleet/node/system/adminpipe"
	"fleet/node/trust/ops"
)

const localTimeout = 5 * time.Second

// Local calls the local agent over its socket, without a credential. Any user with access to
// the socket can read the status. Inspecting the agent, changing its log level and leaving the
// fleet require root.
type Local struct {
	socket string
	http   *http.Client // bounded by localTimeout
	long   *http.Client // bounded by the context alone
}

// OpenLocal returns a client for the socket. It does not connect yet.
func OpenLocal(socket string) *Local {
	transport := socketTransport(socket)
	return &Local{
		socket: socket,
		http:   &http.Client{Timeout: localTimeout, Transport: transport},
		long:   &http.Client{Transport: transport},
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

// SetLogLevel changes the agent's log level.
func (l *Local) SetLogLevel(ctx context.Context, req fleet.SetLogLevelRequest) (*fleet.LogLevels, error) {
	var levels fleet.LogLevels
	return &levels, l.post(ctx, l.http, "SetLogLevel", req, &levels)
}

// LogLevels returns the agent's current log levels.
func (l *Local) LogLevels(ctx context.Context) (*fleet.LogLevels, error) {
	var levels fleet.LogLevels
	return &levels, l.get(ctx, "LogLevels", &levels)
}

// RuntimeFacts returns runtime statistics of the agent process.
func (l *Local) RuntimeFacts(ctx context.Context) (*fleet.RuntimeFacts, error) {
	var f fleet.RuntimeFacts
	return &f, l.get(ctx, "RuntimeFacts", &f)
}

// Leave removes this host from its fleet. It waits for a quorum until ctx is done.
func (l *Local) Leave(ctx context.Context, req fleet.LeaveRequest) (*fleet.LeaveResult, error) {
	var result fleet.LeaveResult
	return &result, l.post(ctx, l.long, "Leave", req, &result)
}

// Appoint adds an operator with a request signed by the root key. It waits for a quorum until
// ctx is done.
func (l *Local) Appoint(ctx context.Context, req fleet.AppointOperatorRequest) (*fleet.CreateOperatorResult, error) {
	var result fleet.CreateOperatorResult
	return &result, l.post(ctx, l.long, "AppointOperator", req, &result)
}

// ConfirmRootKey gives or withdraws this voter's confirmation for replacing a lost root key.
func (l *Local) ConfirmRootKey(ctx context.Context, req fleet.ConfirmRootKeyRequest) (*fleet.RootKeyConfirmation, error) {
	var result fleet.RootKeyConfirmation
	return &result, l.post(ctx, l.http, "ConfirmRootKey", req, &result)
}

// trust returns the agent's trust.json, or nil.
func (l *Local) trust(ctx context.Context) []byte {
	if l == nil || !l.socketExists() {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var result fleet.GetTrustResult
	if err := l.get(ctx, ops.LocalTrust.Name, &result); err != nil {
		return nil
	}
	return result.Trust
}

// TrustFloor returns the floor of the agent's trust.json. root is the fleet's first root key.
// The floor is zero if the agent does not respond, or belongs to another fleet.
func (l *Local) TrustFloor(ctx context.Context, root fleet.PublicKey) identity.TrustFloor {
	t, err := identity.ParseTrust(l.trust(ctx), root)
	if err != nil {
		return identity.TrustFloor{}
	}
	return t.Floor()
}

// maxProfile limits the size of a profile.
const maxProfile = 256 << 20

// Profile writes a net/http/pprof profile of the agent to w. query is, for example,
// "seconds=10" or "debug=2".
func (l *Local) Profile(ctx context.Context, name, query string, w io.Writer) error {
	target := "http://" + LocalHost + "/debug/pprof/" + url.PathEscape(name) + "?" + query
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return fmt.Errorf("make request: %w", err)
	}
	res, err := l.long.Do(req)
	if err != nil {
		return l.dialError(err)
	}
	defer res.Body.Close() //nolint:errcheck // nothing is written

	if res.StatusCode != http.StatusOK {
		b, err := bounded.Read(res.Body, MaxResponse)
		if err != nil {
			return fmt.Errorf("read response from %s: %w", l.socket, err)
		}
		return ParseError(res.StatusCode, b)
	}
	if _, err := io.Copy(w, bounded.Reader(res.Body, maxProfile)); err != nil {
		return fmt.Errorf("read profile of %s: %w", l.socket, err)
	}
	return nil
}

// socketExists reports whether the socket exists, even if nothing is listening.
func (l *Local) socketExists() bool {
	_, err := os.Stat(l.socket)
	return !errors.Is(err, fs.ErrNotExist) || adminpipe.Exists(l.socket)
}

// Status returns this host's status.
func (l *Local) Status(ctx context.Context) (*fleet.LocalStatus, error) {
	var s fleet.LocalStatus
	return &s, l.get(ctx, ops.LocalStatus.Name, &s)
}

// Nodes returns this host's local list of fleet members.
func (l *Local) Nodes(ctx context.Context) (*fleet.LocalNodes, error) {
	var n fleet.LocalNodes
	return &n, l.get(ctx, ops.LocalNodes.Name, &n)
}

// Health asks the agent whether the fleet has a quorum.
func (l *Local) Health(ctx context.Context) (*fleet.Health, error) {
	var h fleet.Health
	return &h, l.get(ctx, ops.LocalHealth.Name, &h)
}

// Warnings returns the warnings of this host and, on a voter, those of the whole fleet.
func (l *Local) Warnings(ctx context.Context) (*fleet.WarningList, error) {
	var list fleet.WarningList
	return &list, l.get(ctx, ops.LocalWarnings.Name, &list)
}

func (l *Local) get(ctx context.Context, operation string, into any) error {
	return l.do(ctx, l.http, http.MethodGet, PathPrefix+operation, nil, into)
}

func (l *Local) post(ctx context.Context, httpClient *http.Client, operation string, req, into any) error {
	body, err := json.Marshal(req)
	if err != nil {
		return fmt.Errorf("encode: %w", err)
	}
	return l.do(ctx, httpClient, http.MethodPost, PathPrefix+operation, body, into)
}

func (l *Local) do(ctx context.Context, httpClient *http.Client, method, path string, body []byte, into any) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+LocalHost+path, bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("make request: %w", err)
	}
	res, err := httpClient.Do(req)
	if err != nil {
		return l.dialError(err)
	}
	defer res.Body.Close() //nolint:errcheck // nothing is written

	b, err := bounded.Read(res.Body, MaxResponse)
	if err != nil {
		return fmt.Errorf("read response from %s: %w", l.socket, err)
	}
	if res.StatusCode != http.StatusOK {
		return explainOldAgent(strings.TrimPrefix(path, PathPrefix), ParseError(res.StatusCode, b))
	}
	if err := json.Unmarshal(b, into); err != nil {
		return fmt.Errorf("response from %s: %w", l.socket, err)
	}
	return nil
}

// LocalHost is the only Host header that the local socket accepts. A request from a web page
// would carry a different one.
const LocalHost = "local.fleet"

func (l *Local) dialError(err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist), errno.Is(err, syscall.ECONNREFUSED):
		return fleet.Errorf(fleet.Unavailable, "no agent runs on this host (no answer at %s)", l.socket).
			WithHint("start it with fleet agent --service (or fleet agent in the foreground), or specify its socket with --socket PATH; " +
				"on a new host, run fleet init or fleet join first; if the agent keeps failing, run fleet doctor; " +
				"to manage a fleet from here, run fleet login HOST, with --root-key FILE if you have that key")
	case errors.Is(err, fs.ErrPermission) && runtime.GOOS == "windows":
		return fleet.Errorf(fleet.Denied, "permission denied for the agent socket %s", l.socket).
			WithHint("run the command in an elevated terminal")
	case errors.Is(err, fs.ErrPermission):
		return fleet.Errorf(fleet.Denied, "permission denied for the agent socket %s", l.socket).
			WithHint("run the command with sudo, or as a member of the fleet group; if that group is missing, create it and restart the agent")
	}
	return fleet.Errorf(fleet.Unavailable, "the agent at %s: %w", l.socket, unwrapURL(err))
}
