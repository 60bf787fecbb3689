// Package gateway serves the API of AWS Systems Manager, so that the AWS CLI, the SDKs and
// Terraform work with a fleet. It is a client of the operator library and stores no fleet
// state: what SSM has and fleet's formats lack is kept in annotations (objects.go).
//
// A request passes through serve.go (signature), operations.go (validation against the
// service model), retries.go (changes only) and the file of its area.
package gateway

import (
	"context"
	"crypto/tls"
	"errors"
	"log"
	"net"
	"net/http"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/inbound"
	"fleet/node/operator/credentials"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

const (
	shutdownGrace = 5 * time.Second
	healthPath    = "/health"
)

// A Key is an access key, and the fleet credential that it stands for.
type Key struct {
	ID, Secret string
	Owner      string // the service account that owns new windows, associations and runbooks; by default, the caller

	// Connect opens a client with the credential.
	Connect func(context.Context) (*client.Client, error)

	mu  sync.Mutex // guards api
	api *client.Client
}

// client returns the client that the key's requests share.
func (k *Key) client(ctx context.Context) (_ *client.Client, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.api == nil {
		k.api, err = k.Connect(ctx)
	}
	return k.api, err
}

// check fails if the key's credential is no longer valid. Call it before serving anything from
// the gateway's own memory: a cached result, a link or a session.
func (k *Key) check(ctx context.Context) error {
	api, err := k.client(ctx)
	if err != nil {
		return err
	}
	return ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, nil)
}

// Close closes the key's idle connections to the fleet.
func (k *Key) Close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.api != nil {
		k.api.Close()
	}
}

// Config describes a gateway.
type Config struct {
	// Key finds an access key. It returns nil and no error for an unknown one.
	Key func(id string) (*Key, error)

	// Ready reports whether requests can succeed. Nil means always.
	Ready func(context.Context) error

	TLS       *tls.Config        // nil is plain HTTP
	Dial      transport.DialFunc // connects to hosts for sessions; nil is the system's
	Directory credentials.Dir    // records which saved targets the operator has seen; may be empty
	Log       *log.Logger        // for warnings, which SSM's responses have no place for

	RequireDigest bool // reject an approval that does not name the digest of what it permits

	Services Services // for RunCommand only

	path   string // the secret path of the API, if the access key is not secret enough
	remote bool   // clients may be on other machines, so their addresses are passed on to the voters
}

// A Server is a gateway.
type Server struct {
	cfg Config

	retries  retries
	objects  objectIndex
	sessions *sessionTable
	links    linkTable
	surveys  surveyTable

	// background counts the goroutines that outlive a request, and hijacked connections.
	// They end with lifetime.
	background sync.WaitGroup
	lifetime   context.Context
}

// isValid reports whether an access key still exists and passes its check.
func (s *Server) isValid(ctx context.Context, keyID string) bool {
	key, err := s.cfg.Key(keyID)
	return err == nil && key != nil && key.check(ctx) == nil
}

// ServeTCP is Serve on a TCP address. It calls listening once the port is open.
func ServeTCP(ctx context.Context, address *net.TCPAddr, cfg Config, listening func(net.Addr)) error {
	l, err := net.ListenTCP("tcp", address)
	if err != nil {
		return err
	}
	listening(l.Addr())
	cfg.remote = true
	return Serve(ctx, l, cfg)
}

// Serve answers requests on a listener until ctx ends. Running changes may finish first.
func Serve(ctx context.Context, l net.Listener, cfg Config) error {
	lifetime, end := context.WithCancel(context.WithoutCancel(ctx))
	s := &Server{cfg: cfg, lifetime: lifetime, sessions: newSessionTable()}
	defer s.background.Wait()
	defer end()

	mux := http.NewServeMux()
	mux.HandleFunc("/", s.serveAPI)
	mux.HandleFunc("GET "+healthPath, s.serveHealth)
	mux.HandleFunc("GET "+dataChannelPath+"{id}", s.serveDataChannel)
	mux.HandleFunc("GET "+linkPath+"{token}", s.serveLink)
	server := &http.Server{
		Handler:           mux,
		BaseContext:       func(net.Listener) context.Context { return lifetime },
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    32 << 10,
	}
	l = inbound.Protect(server, l, cfg.TLS, cfg.Log)

	failed := make(chan error, 1)
	go func() { failed <- server.Serve(l) }()
	select {
	case err := <-failed:
		return errors.Join(err, server.Close())
	case <-ctx.Done():
	}

	grace, cancel := context.WithTimeout(lifetime, shutdownGrace)
	defer cancel()
	if server.Shutdown(grace) != nil {
		return server.Close()
	}
	return nil
}
