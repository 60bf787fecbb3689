// Package console serves the web console on loopback. The page (in the directory web)
// calls the routes in routes.go, which call the operator library with the operator's
// credential. The browser never receives that credential.
//
// Anyone on the machine, and any site open in its browser, can reach the port. So:
//
//   - Every route needs a session token, which a one-time login token buys (logins.go).
//     The page sends it explicitly. A cookie would also go to other ports of localhost.
//   - Host must name loopback, and Origin must be that host (guard.go).
//   - GET returns only static files, so following a link never changes anything.
//
// A shared console (shared.go) serves the same routes over TLS. There, a login through an
// identity provider buys the token, and Origin must be the console's URL.
package console

import (
	"context"
	"errors"
	"io/fs"
	"log"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"filippo.io/age"
	"golang.org/x/net/netutil"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/inbound"
	"fleet/node/operator/credentials"
	"fleet/node/transport"
)

// DefaultIdleTimeout is the default of Config.IdleTimeout.
const DefaultIdleTimeout = 30 * time.Minute

const maxConnections = 256

// ErrIdle is returned by Serve when nobody has used the console for its idle timeout.
var ErrIdle = errors.New("the console was idle")

// Config describes a console.
type Config struct {
	// Connect opens a client with the operator's credential. A stale client reads one
	// voter's copy and needs no quorum.
	Connect func(ctx context.Context, stale bool) (*client.Client, error)

	// Open is Connect with the credential of an approved lease.
	Open func(ctx context.Context, lease identity.Credential, stale bool) (*client.Client, error)

	Port        int                // on 127.0.0.1; 0 picks a free one
	IdleTimeout time.Duration      // without keyboard or mouse input
	Identities  []age.Identity     // decrypt session recordings; may be empty
	Dial        transport.DialFunc // connects to hosts for sessions; nil uses the default dialer
	Assets      fs.FS              // the page; see Assets
	ErrorLog    *log.Logger        // as in http.Server
	Directory   credentials.Dir    // keeps the keys of access requests, and which saved targets were seen; may be empty
}

// A Server is a console that is listening.
type Server struct {
	cfg      Config
	listener net.Listener
	user     *user        // set only in a personal console
	shared   *sharedState // set only in a shared console
	logins   *loginTable
	streams  sync.WaitGroup // http.Server does not wait for hijacked connections, or for sessions
}

// Listen connects to the fleet and opens the port. The caller must call Serve.
func Listen(ctx context.Context, cfg Config) (*Server, error) {
	u, err := newUser(ctx, cfg)
	if err != nil {
		return nil, err
	}

	listener, err := new(net.ListenConfig).Listen(ctx, "tcp4", net.JoinHostPort("127.0.0.1", strconv.Itoa(cfg.Port)))
	if err != nil {
		u.close()
		return nil, fleet.Errorf(fleet.Conflict, "%w", err).WithHint("choose another --port, or omit it to use a free one")
	}

	return &Server{
		cfg:      cfg,
		listener: netutil.LimitListener(listener, maxConnections),
		user:     u,
		logins:   newLogins(cfg.IdleTimeout),
	}, nil
}

// URL returns the console's address. It grants no access.
func (s *Server) URL() string {
	if s.shared != nil {
		return s.shared.URL
	}
	return "http://" + s.listener.Addr().String()
}

// LoginLink returns a URL that logs one browser in. The token is in the fragment, which
// browsers keep out of requests. used is closed when the link is used or expires.
func (s *Server) LoginLink() (link string, used <-chan struct{}) {
	token, used := s.logins.issue()
	return s.URL() + "/#login=" + token, used
}

// Serve answers requests until ctx ends or the console is idle. It closes all terminals.
func (s *Server) Serve(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	server := &http.Server{
		Handler:           s.handler(),
		ErrorLog:          s.cfg.ErrorLog,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    64 << 10,
	}
	listener := s.listener
	if s.shared != nil {
		listener = inbound.Protect(server, listener, s.shared.TLS, s.cfg.ErrorLog)
	} else {
		defer s.user.close()
	}

	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	var err error
	select {
	case <-ctx.Done():
	case <-s.logins.idle:
		err = ErrIdle
	case err = <-failed:
	}

	// End the sessions first. That cancels the requests and streams that the steps below wait for.
	s.logins.close()
	stop()
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if server.Shutdown(grace) != nil { // browsers open speculative connections that never send a request
		_ = server.Close() // the listener is closed already
	}
	s.streams.Wait()
	return err
}

func (s *Server) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", staticFiles(s.cfg.Assets))
	mux.HandleFunc("/api/", func(w http.ResponseWriter, _ *http.Request) {
		writeError(w, http.StatusNotFound, fleet.Errorf(fleet.NotFound, "no such route").WithHint("reload the page"))
	})

	mux.HandleFunc("POST /api/logout", s.withSession(func(w http.ResponseWriter, _ *http.Request, in *session) {
		s.logins.end(in)
		writeJSON(w, http.StatusOK, none{})
	}))
	mux.HandleFunc("POST /api/activity", s.withSession(func(w http.ResponseWriter, _ *http.Request, in *session) {
		s.logins.touch(in)
		s.reportIdle(w, in)
		writeJSON(w, http.StatusOK, none{})
	}))

	streams := map[string]Route{}
	mux.HandleFunc("POST /api/poll", s.withSession(s.poll(streams)))
	for _, r := range Routes() {
		if r.stream != nil {
			streams[r.Name] = r
			mux.HandleFunc("GET /api/"+r.Name, s.withSession(s.serveSocket(r)))
		} else {
			mux.HandleFunc("POST /api/"+r.Name, s.withSession(s.serveCall(r)))
		}
	}

	if s.shared != nil {
		s.handleSignOn(mux)
		return s.shared.guard(s.logins.rejectForeignTokens(mux))
	}
	mux.HandleFunc("POST /api/login", s.login)
	return guard(mux)
}
