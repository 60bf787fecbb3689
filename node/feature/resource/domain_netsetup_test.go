package resource

import (
	"context"
	"maps"
	"strings"
	"syscall"
	"testing"

	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/domainjoin"
)

type fakeNetSetup struct {
	domain, joins string
	controller    bool
	err           error
}

func (n *fakeNetSetup) Membership() (string, bool, error) { return n.domain, n.controller, nil }
func (n *fakeNetSetup) Verify(string) error               { return n.err }

func (n *fakeNetSetup) Join(domain, ou, user, password string) error {
	n.joins += strings.Join([]string{domain, ou, user, password}, "|")
	return n.err
}

func TestNetSetup(t *testing.T) {
	const (
		errNoLogonServers syscall.Errno = 1311
		errNoSuchDomain   syscall.Errno = 1355
		errNoTrustAccount syscall.Errno = 1787
	)
	const plain = "corp.test||joiner@corp.test|s3cret"
	for _, c := range []struct {
		host        fakeNetSetup
		inputs      rigInputs
		code        int32
		want, joins string
	}{
		{code: 3010, want: "changed: domain corp.test: join as WEB1", joins: plain},
		{
			inputs: rigInputs{"user": `CORP\j`, "server": "dc1", "directoryOU": "OU=A", "hostName": "WEB1"},
			code:   3010, want: "join as", joins: `corp.test\dc1|OU=A,DC=corp,DC=test|CORP\j|s3cret`,
		},
		{inputs: rigInputs{"check": true}, want: "would change: domain corp.test: reboot"},
		{inputs: rigInputs{"hostName": "web2"}, code: 1, want: "does not rename"},
		{inputs: rigInputs{"user": ""}, code: 1, want: "requires the inputs"},
		{host: fakeNetSetup{err: syscall.Errno(1326)}, code: 1, want: "wrong user or password", joins: plain},
		{host: fakeNetSetup{domain: "CORP.test"}, want: "unchanged"},
		{host: fakeNetSetup{domain: "corp.test", controller: true, err: errNoSuchDomain}, want: "unchanged"},
		{host: fakeNetSetup{domain: "corp.other"}, code: 1, want: "member of corp.other"},
		{host: fakeNetSetup{domain: "corp.test", err: errNoLogonServers}, code: 1, want: "cannot verify"},
		{host: fakeNetSetup{domain: "corp.test", err: errNoTrustAccount}, code: 1, want: "rejects the machine account"},
	} {
		r, inputs := newRig(t), rigInputs{"directoryName": "corp.test", "user": "joiner", "password": document.SecretMark("/ad", 1)}
		r.secrets["/ad"] = "s3cret"
		maps.Copy(inputs, c.inputs)
		join := domainjoin.Action{NetSetup: &c.host, HostName: func() (string, error) { return "web1", nil }}
		got := r.run(t.Context(), func(ctx context.Context, s *converge.Step) error {
			s.Step.Action = document.ActionDomainJoin // only now, because macOS would not admit it
			return join.Ensure(ctx, s)
		}, inputs)
		if got.Code != c.code || !strings.Contains(got.stdout+got.Reason, c.want) || c.host.joins != c.joins {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
