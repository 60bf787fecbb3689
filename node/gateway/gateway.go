// Package gateway serves the API of AWS Systems Manager, so that the AWS CLI, the SDKs and
// Terraform work with a fleet. It is a client of the operator library and stores no fleet
// state: what SSM has and fleet's formats lack is kept in annotations (package objects).
//
// This package authenticates and routes. A request passes through serve.go (signature), package
// call (validation against the service model), retries.go (changes only) and the package of its
// SSM feature, such as ssmwindows. routes.go lists those.
//
// Package accesskey stores the access keys, and package awsrun starts the gateway of "fleet aws".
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

	"fleet/node/gateway/accesskey"
	"fleet/node/gateway/awsservices"
	"fleet/node/gateway/call"
	"fleet/node/gateway/ssmpatching"
	"fleet/node/gateway/ssmsessions"
	"fleet/node/inbound"
	"fleet/node/transport"
)

const (
	shutdownGrace = 5 * time.Second
	healthPath    = "/health"
)

// Config describes a gateway.
type Config struct {
	// Key finds the access key that signed a request.
	Key accesskey.Finder

	// Ready reports whether requests can succeed. Nil means always.
	Ready func(context.Context) error

	TLS  *tls.Config        // nil is plain HTTP
	Dial transport.DialFunc // connects to hosts for sessions; nil is the system's
	Log  *log.Logger        // for warnings, which SSM's responses have no place for

	RequireDigest bool // reject an approval that does not name the digest of what it permits

	Services awsservices.Endpoints // for package awsrun only

	SecretPath string // the secret path of the API, if the access key is not secret enough
	remote     bool   // clients may be on other machines, so their addresses are passed on to the voters
}

// A Server is a gateway.
type Server struct {
	cfg Config

	operations func() map[string]*call.Operation // by name
	patching   *ssmpatching.Service
	sessions   *ssmsessions.Service

	retries retries
	objects call.ObjectIndex
	surveys call.SurveyTable

	lifetime context.Context // limits the changes that continue after their client has left
}

func newServer(lifetime context.Context, cfg Config) *Server {
	s := &Server{
		cfg:      cfg,
		patching: &ssmpatching.Service{Keys: cfg.Key},
		sessions: ssmsessions.New(lifetime, cfg.Key, cfg.Dial),
		lifetime: lifetime,
	}

	// Indexing parses the service model, which can wait for the first request.
	s.operations = sync.OnceValue(s.indexOperations)
	return s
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
	s := newServer(lifetime, cfg)
	defer s.sessions.Wait()
	defer end()

	server := &http.Server{
		Handler:           s.routes(),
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
