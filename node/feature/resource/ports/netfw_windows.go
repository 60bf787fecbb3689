package ports

// Windows Firewall's COM interface. Unlike the output of netsh, it is the same in every language.
//
// The COM calls below return no errors. A com.Calls keeps the first failure in its field Err and
// skips all later calls, so withPolicy checks for an error once, at the end.

import (
	"errors"
	"fmt"

	"golang.org/x/sys/windows/registry"

	"fleet/node/feature/resource/guard"
	"fleet/node/system/com"
)

// SystemFirewall returns this host's Windows Firewall.
func SystemFirewall() WindowsFirewall { return comFirewall{} }

type comFirewall struct{}

const firewallPolicyKey = `SOFTWARE\Policies\Microsoft\WindowsFirewall\`

// withPolicy calls use with INetFwPolicy2 and its INetFwRules.
func withPolicy(use func(c *com.Calls, a com.Apartment, policy, rules com.Object)) error {
	a, err := com.Connect()
	if err != nil {
		return err
	}
	defer a.Close()

	c := new(com.Calls)
	policy := c.Create(a, "HNetCfg.FwPolicy2")
	use(c, a, policy, c.Object(policy, com.Get, "Rules"))
	if c.Err != nil {
		return fmt.Errorf("call Windows Firewall: %w", c.Err)
	}
	return nil
}

// firewallEnabled reports whether the firewall is on in a profile. local is the COM property
// FirewallEnabled, which ignores Group Policy. A policy in the registry overrides it.
func firewallEnabled(root registry.Key, profile string, local bool) (bool, error) {
	value, err := readEnablePolicy(root, profile)
	if errors.Is(err, registry.ErrNotExist) {
		return local, nil
	}
	return value != 0, err
}

func readEnablePolicy(root registry.Key, profile string) (uint64, error) {
	key, err := registry.OpenKey(root, firewallPolicyKey+profile, registry.QUERY_VALUE)
	if err != nil {
		return 0, err
	}
	defer key.Close()
	value, _, err := key.GetIntegerValue("EnableFirewall")
	return value, err
}

// isOffInAnyProfile reports whether the firewall is off in one of the active profiles. Windows has a
// profile for each kind of network, and active has a bit for each, in the order below.
func isOffInAnyProfile(c *com.Calls, policy com.Object, active int32) (off bool) {
	for i, name := range []string{"DomainProfile", "PrivateProfile", "PublicProfile"} {
		profileBit := int32(1) << i
		if active&profileBit == 0 {
			continue
		}

		local := com.Value[bool](c, policy, "FirewallEnabled", profileBit)
		on, err := firewallEnabled(registry.LOCAL_MACHINE, name, local)
		if err != nil {
			c.Err = fmt.Errorf("read Group Policy: %w", err) // withPolicy returns it
		}
		if !on {
			off = true
		}
	}
	return off
}

func (comFirewall) Read() (p FirewallPolicy, err error) {
	err = withPolicy(func(c *com.Calls, _ com.Apartment, policy, rules com.Object) {
		p.Profiles = com.Value[int32](c, policy, "CurrentProfileTypes")
		p.ModifyState = com.Value[int32](c, policy, "LocalPolicyModifyState")
		p.Off = isOffInAnyProfile(c, policy, p.Profiles)

		for _, rule := range c.Items(rules) {
			if f, relevant := readFirewallRule(c, rule); relevant {
				p.Rules = append(p.Rules, f)
			}
		}
	})
	return p, err
}

// limitingProperties maps each property that can narrow a rule to the value that does not.
var limitingProperties = map[string]string{
	"ApplicationName": "",
	"ServiceName":     "",
	"LocalAddresses":  "*",
	"RemotePorts":     "*",
	"InterfaceTypes":  "All",
}

// readFirewallRule reads an INetFwRule. A rule is relevant only if fleet created it, or if it blocks
// traffic, because in Windows Firewall a blocking rule overrides those that allow.
func readFirewallRule(c *com.Calls, rule com.Object) (f guard.FirewallRule, relevant bool) {
	number := func(name string) int32 { return com.Value[int32](c, rule, name) }
	text := func(name string) string {
		s, _ := c.Invoke(rule, com.Get, name).(string) //nolint:errcheck // null is ""
		return s
	}

	f.Name = text("Name")
	f.Action = number("Action")
	if _, own := originOf(f); !own && f.Action != fwBlock {
		return f, false
	}

	f.Enabled = com.Value[bool](c, rule, "Enabled")
	f.Direction = number("Direction")
	f.Profiles = number("Profiles")
	f.Protocol = number("Protocol")
	f.Ports = text("LocalPorts")
	f.Remote = text("RemoteAddresses")

	f.Limits = map[string]string{}
	for name, unlimited := range limitingProperties {
		if value := text(name); value != "" && value != unlimited {
			f.Limits[name] = value
		}
	}

	// Interfaces is an array if the rule is limited to some network interfaces. Package com returns
	// every array as com.Array{}, without its elements, so a rollback cannot restore this limit.
	if c.Invoke(rule, com.Get, "Interfaces") == (com.Array{}) {
		f.Limits["Interfaces"] = ""
	}
	return f, true
}

func (comFirewall) Add(f guard.FirewallRule) error {
	return withPolicy(func(c *com.Calls, a com.Apartment, _, rules com.Object) {
		rule := c.Create(a, "HNetCfg.FWRule")
		put := func(name string, value any) {
			if value != "" {
				c.Invoke(rule, com.Put, name, value)
			}
		}

		put("Name", f.Name)
		put("Grouping", "fleet")
		put("Protocol", f.Protocol) // must precede the ports
		put("LocalPorts", f.Ports)
		put("RemoteAddresses", f.Remote)
		put("Direction", f.Direction)
		put("Profiles", f.Profiles)
		put("Action", f.Action)
		put("Enabled", f.Enabled)
		for name, value := range f.Limits {
			put(name, value)
		}
		c.Invoke(rules, com.Method, "Add", rule)
	})
}

func (comFirewall) Remove(name string) error {
	return withPolicy(func(c *com.Calls, _ com.Apartment, _, rules com.Object) { c.Invoke(rules, com.Method, "Remove", name) })
}
