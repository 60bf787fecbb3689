// Package inbound protects the HTTP servers that anyone on the network can reach: the gateway
// and the shared console. It reloads their certificates, keeps anonymous clients from crowding
// out authenticated ones, and limits what they can write to the log.
package inbound

import (
	"crypto/tls"
	"log"
	"net"
	"net/http"
)

// Protect prepares a server that has its handler, and returns the listener to serve. Each
// connection is closed after one request, unless the handler calls Admit. A nil config is plain HTTP.
func Protect(server *http.Server, l net.Listener, config *tls.Config, warnings *log.Logger) net.Listener {
	server.Handler = closeAnonymous(server.Handler)
	server.ConnContext = withAdmission
	server.ErrorLog = log.New(&serverLog{to: warnings}, "", 0)

	// Admission is below TLS, so that it also limits handshakes.
	l = newAdmission(l)
	if config != nil {
		l = tls.NewListener(l, config)
	}
	return l
}
