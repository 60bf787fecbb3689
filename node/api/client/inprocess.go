package client

import (
	"net/http"
	"time"
)

// InProcess returns a client without a credential whose requests go to transport. The
// agent uses it to read from its own API server.
func InProcess(transport http.RoundTripper) *Client {
	return &Client{opts: Options{Now: time.Now, Timeout: defaultTimeout}, http: &http.Client{Transport: transport}, addresses: []string{"in-process"}}
}
