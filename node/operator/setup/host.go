package setup

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/system/config"
)

// NodeName returns the configured node name, or else the system hostname.
func NodeName(cfg *config.Config, hostname func() (string, error)) (string, error) {
	if cfg.Name != "" {
		return cfg.Name, nil
	}

	name, err := hostname()
	if err == nil {
		err = fleet.CheckNodeName(name)
	}
	if err != nil {
		return "", fleet.Errorf(fleet.Invalid, "cannot use the system's host name: %w", err).
			WithHint("set a name with --node-name NAME, FLEET_NAME, or name: in the configuration file")
	}
	return name, nil
}

// Advertise returns the address at which other hosts reach this one: the configured address,
// or else the local address of the route to the first routable target.
func Advertise(ctx context.Context, cfg *config.Config, targets ...string) (string, error) {
	if cfg.Advertise != "" {
		return cfg.Advertise, nil
	}

	host, port, err := net.SplitHostPort(cfg.Listen)
	if err != nil {
		return "", fmt.Errorf("listen address: %w", err)
	}
	if ip := net.ParseIP(host); ip != nil && !ip.IsUnspecified() {
		return cfg.Listen, nil
	}

	for _, target := range targets {
		if addr, err := client.LocalAddress(ctx, target); err == nil {
			return net.JoinHostPort(addr.String(), port), nil
		}
	}

	// Use the same error kind as for an unreachable quorum: during boot, the network may not be up yet.
	return "", fleet.Errorf(fleet.NoQuorum, "cannot determine the address to advertise to other hosts: no route").
		WithHint("use --advertise IP:PORT, for example --advertise 10.0.0.5:%s", port)
}

// DefaultRoute holds documentation addresses (RFC 5737, RFC 3849): a route to them is
// the default route. Nothing is sent to them.
var DefaultRoute = []string{"192.0.2.1:9", "[2001:db8::1]:9"}

// CompareWithAgent returns the running agent's values and warns of those that differ.
func CompareWithAgent(ctx context.Context, cfg *config.Config) (running map[string]string, warnings []fleet.Warning) {
	const unknown = "the values in effect are unknown: "
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	status, err := client.OpenLocal(cfg.Socket).Status(ctx)
	if err != nil {
		return nil, []fleet.Warning{{Message: unknown + err.Error()}}
	}
	if status.Settings == nil {
		return nil, []fleet.Warning{{Message: unknown + "the running agent does not report them"}}
	}

	for _, v := range cfg.Values() {
		if used, ok := status.Settings[v.Key]; ok && used != v.Value {
			warnings = append(warnings, fleet.Warning{Message: fmt.Sprintf("%s: the running agent uses %q, not %q", v.Key, used, v.Value)})
		}
	}
	if len(warnings) > 0 {
		warnings[len(warnings)-1].Remedy = "restart the agent to apply the file; the agent's own flags and variables override it"
	}
	return status.Settings, warnings
}

// OtherAddresses returns the alternatives to an address that Advertise detected.
func OtherAddresses(cfg *config.Config, taken string) (others []string) {
	at, err := netip.ParseAddrPort(taken)
	if err != nil || cfg.Advertise != "" {
		return nil
	}
	if listen, err := netip.ParseAddrPort(cfg.Listen); err == nil && !listen.Addr().IsUnspecified() {
		return nil // the agent listens on only one address
	}

	for _, addr := range enrollment.OwnAddresses() {
		if addr != at.Addr() && addr.Is4() == at.Addr().Is4() {
			others = append(others, netip.AddrPortFrom(addr, at.Port()).String())
		}
	}
	return others
}
