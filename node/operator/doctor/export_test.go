package doctor

import (
	"context"
	"net"
	"time"
)

// ProbeAddresses probes the addresses of one name, as Examine does.
func ProbeAddresses(ctx context.Context, ips []string, port string) (found []Finding, used string) {
	r := &remote{e: &examination{Options: Options{Now: time.Now}}, addr: net.JoinHostPort("name", port)}
	_, used, _ = r.probeAddresses(ctx, ips, port, false)
	return r.found, used
}
