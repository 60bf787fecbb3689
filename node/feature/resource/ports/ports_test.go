//go:build linux

package ports

import (
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"fleet/node/feature/resource/converge"
	"fleet/node/lib/testcheck"
)

func mustPortRule(t testing.TB, text string) portRule {
	t.Helper()
	r, ok := portRuleOf(text)
	if !ok {
		t.Fatalf("%q is not a rule", text)
	}
	return r
}

func TestParsePortRule(t *testing.T) {
	for input, want := range map[[3]string]string{
		{" 23 "}:                      "closed 23/tcp",
		{"53/UDP"}:                    "closed 53/udp",
		{"10 - 20", "udp", "Any"}:     "closed 10-20/udp",
		{"10:10", "", " 10.1.2.3/8 "}: "closed 10/tcp from 10.0.0.0/8",
		{"1", "", "FD00::1"}:          "closed 1/tcp from fd00::1/128",
		{""}:                          "input port: invalid",
		{"0"}:                         "input port: invalid",
		{"65536"}:                     "input port: invalid",
		{"20-10"}:                     "input port: invalid",
		{"80,443"}:                    "input port: invalid",
		{"23/tcp; flush ruleset"}:     "input port: invalid",
		{"53/udp", "tcp"}:             "input port specifies udp",
		{"23", "", "example.org"}:     "input source: invalid",
		{"23", "", "fe80::1%eth0"}:    "input source: invalid",
	} {
		r, err := parsePortRule(input[0], input[1], input[2], false)
		if err == nil && r.String() != want || err != nil && !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got %v, %v; want %s", input, r, err, want)
		}
	}
}

// TestPortEffect evaluates what the real nft lists, in a network namespace of its own.
func TestPortEffect(t *testing.T) {
	host := converge.Host{Path: converge.SystemPath()}
	nft := host.LookPath("nft")
	if nft == "" || exec.Command("unshare", "--net", nft, "list", "ruleset").Run() != nil {
		t.Skip("needs nft and network namespaces")
	}
	cmd := exec.Command("unshare", "--net", "sh", "-c", `"$0" -f - && "$0" -j list ruleset`, nft)
	cmd.Stdin = strings.NewReader(`
table ip6 six { chain input { type filter hook input priority 0; policy drop; }; }
table inet filter {
	set web { type inet_service; flags interval; elements = { 80, 8000-8010 comment "apps" }; }
	set banned { type ipv4_addr; elements = { 203.0.113.9 }; }
	chain lan { tcp dport 25 accept; tcp dport 26 return; tcp dport 27 reject; }
	chain input {
		type filter hook input priority 0; policy drop;
		iif lo accept
		ct state vmap { established : accept, invalid : drop }
		ip saddr @banned drop
		tcp flags & (fin|syn) == (fin|syn) drop
		meta l4proto icmp accept
		tcp dport @web limit rate over 10/second drop
		tcp dport 80 meter flood { ip saddr limit rate over 10/second } drop
		tcp dport 8005 drop
		tcp dport @web counter accept
		ip saddr 10.0.0.0/8 tcp dport 22 ct state new limit rate 10/minute accept
		iifname "eth*" jump lan
		iifname "wg0" accept
		tcp dport vmap { 26 : accept, 27 : accept }
		udp dport != 1-1023 accept
	}
}`)
	listing, err := cmd.Output()
	testcheck.NoError(t, err)
	rules, err := parseRuleset(string(listing))
	testcheck.NoError(t, err)
	eth0 := []target{{"eth0", netip.MustParseAddr("192.0.2.1")}}
	for text, want := range map[string]string{
		"open 80/tcp": "", "open 8000-8004/tcp": "", "open 25-26/tcp": "", "open 1024-65535/udp": "", "closed 1-24/tcp": "", "closed 53/udp": "",
		"open 22/tcp from 10.1.0.0/16":    "",
		"open 22/tcp":                     `the policy of chain "input" of table inet "filter" blocks`,
		"open 8000-8010/tcp":              "192.0.2.1:8005",
		"open 27/tcp":                     `in chain "lan"`,
		"open 80/tcp from 203.0.113.9/32": "blocks",
		"closed 1-100/tcp":                "still accepts connections to 192.0.2.1:25",
	} {
		if err := rules.check(mustPortRule(t, text), eth0); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
	if err := rules.check(mustPortRule(t, "open 80/tcp"), []target{{"eth0", netip.MustParseAddr("2001:db8::1")}}); !strings.Contains(fmt.Sprint(err), `"six"`) {
		t.Errorf("IPv6: %v", err)
	}
}

func TestDormantTable(t *testing.T) {
	const listing = `{"nftables":[{"table":{"family":"inet","name":"off","flags":%s}},
		{"chain":{"family":"inet","table":"off","name":"input","type":"filter","hook":"input","policy":"drop"}}]}`
	if rules, err := parseRuleset(fmt.Sprintf(listing, `["dormant"]`)); err != nil || len(rules.bases) > 0 {
		t.Errorf("dormant table: %v, %v", rules, err)
	}
	if _, err := parseRuleset(fmt.Sprintf(listing, `"inet"`)); err == nil {
		t.Error("garbled flags were accepted")
	}
}

const ufwSample = `### tuple ### deny any any 0.0.0.0/0 any 203.0.113.9 in
### tuple ### allow udp 137,138 0.0.0.0/0 any 0.0.0.0/0 Samba - in
### tuple ### allow tcp 139,445 0.0.0.0/0 any 0.0.0.0/0 Samba - in
### tuple ### allow tcp 22 0.0.0.0/0 any 10.0.0.0/8 in comment=666c656574
### tuple ### deny tcp 22 0.0.0.0/0 any 0.0.0.0/0 in
-A ufw-user-input -p tcp --dport 22 -j DROP
### tuple ### limit any 20:30 0.0.0.0/0 any 10.0.0.0/8 in_eth0
### tuple ### deny tcp 23 0.0.0.0/0 any 0.0.0.0/0 in
### tuple ### allow tcp 80 0.0.0.0/0 any 0.0.0.0/0 out
`

func TestPlanUFW(t *testing.T) {
	for text, want := range map[string]string{
		"closed 22/tcp":  "",
		"closed 23/tcp":  "--force delete 6; insert 5 deny; ",
		"closed 445/tcp": "insert 2 deny; ",
		"closed 80/tcp":  "deny; ",
		"open 22/tcp":    "--force delete 4; allow; ",
		"open 21-23/tcp": "insert 4 allow; ",
	} {
		commands, _ := planUFW(parseUFW(ufwSample), 0, mustPortRule(t, text+" from 0.0.0.0/0"))
		got := ""
		for _, args := range commands {
			head, _, _ := strings.Cut(strings.Join(args[1:], " "), " proto")
			got += head + "; "
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

// FuzzPortRule checks that a valid rule round-trips through each backend's format.
func FuzzPortRule(f *testing.F) {
	f.Add("23", "", true)
	f.Add("1:65535/udp", "fd00::1/8", false)
	f.Fuzz(func(t *testing.T, port, source string, open bool) {
		r, err := parsePortRule(port, "", source, open)
		if err != nil {
			return
		}
		want := []portRule{r}
		if got := parseNftScript(nftScript(want)); !slices.Equal(got, want) {
			t.Errorf("nftables: %v became %v", r, got)
		}
		if got := parseZones("public (active)\n\t" + richRule(r))[0].rules; !slices.Equal(got, want) {
			t.Errorf("firewalld: %v became %v", r, got)
		}
	})
}

// FuzzFirewallListing: no listing causes a panic or an endless evaluation.
func FuzzFirewallListing(f *testing.F) {
	f.Add(ufwSample)
	f.Add("public (default, active)\n  target: DROP\n  interfaces: eth0\n")
	f.Add(`{"nftables":[{"chain":{"family":"inet","name":"a","type":"filter","hook":"input"}},{"rule":{"family":"inet","chain":"a","expr":[
		{"match":{"op":"==","left":{"payload":{"protocol":"tcp","field":"dport"}},"right":{"set":[{"range":[1,23]}]}}},{"jump":{"target":"a"}}]}}]}`)
	r := mustPortRule(f, "open 22-24/tcp from 10.0.0.0/8")
	f.Fuzz(func(_ *testing.T, listing string) {
		parseZones(listing)
		parseNftScript(listing)
		planUFW(parseUFW(listing), 0, r)
		if rules, err := parseRuleset(listing); err == nil {
			_ = rules.check(r, []target{{"eth0", netip.IPv4Unspecified()}})
		}
	})
}

const legacyListing = `*raw
:PREROUTING ACCEPT [0:0]
-A PREROUTING -m rpfilter --invert -j DROP
-A PREROUTING -p udp -m udp --dport 54 -j DROP
*filter
:INPUT DROP [0:0]
:lan - [0:0]
-A INPUT -i lo -j ACCEPT
-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
-A INPUT -m comment --comment "not \" -j DROP" -j LOG --log-prefix "-j DROP"
-A INPUT -p tcp -m tcp --tcp-flags FIN,SYN,RST,ACK NONE -j DROP
-A INPUT -p tcp -m tcp --dport 80 -m recent --update --seconds 60 --name x --rsource -j DROP
-A INPUT ! -s 10.0.0.0/8 -p tcp -m tcp --dport 22 -j REJECT --reject-with tcp-reset
-A INPUT -i eth+ -g lan
-A lan -p tcp -m multiport --dports 22,80:90 -j ACCEPT
-A lan -p udp -j ACCEPT
COMMIT
`

func checkLegacy(t *testing.T, listing, rule string) error {
	rules := &ruleset{rules: map[nftName][]nftObject{}}
	rules.addLegacy("ip", listing)
	return rules.check(mustPortRule(t, rule), []target{{"eth0", netip.MustParseAddr("192.0.2.1")}})
}

func TestLegacyRules(t *testing.T) {
	for rule, want := range map[string]string{
		"open 80-90/tcp": "<nil>", "open 22/tcp from 10.1.0.0/16": "<nil>", "open 53/udp": "<nil>", "closed 1-79/tcp": "<nil>",
		"open 80-91/tcp": "the policy", "open 22/tcp": `rule 6 in chain "INPUT"`, "open 54/udp": "raw", "closed 80/tcp": "still accepts",
	} {
		if err := checkLegacy(t, legacyListing, rule); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", rule, err, want)
		}
	}
}

func FuzzLegacyRules(f *testing.F) {
	f.Add(legacyListing)
	f.Fuzz(func(t *testing.T, listing string) { checkLegacy(t, listing, "open 1-100/tcp") })
}

func FuzzParseAddresses(f *testing.F) {
	f.Add("10.0.0.0/255.0.0.0,LocalSubnet,fe80::/64,::1-::1,192.0.2.1-192.0.2.9")
	f.Fuzz(func(t *testing.T, text string) {
		s, _ := parseAddresses(text)
		if again, _ := parseAddresses(s.String()); !again.covers(s) || !s.covers(again) {
			t.Errorf("%s became %s", s, again)
		}
	})
}
