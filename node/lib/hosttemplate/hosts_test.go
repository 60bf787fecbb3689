package hosttemplate

import (
	"context"
	"testing"
)

// lister is a host whose templates list one other host.
type lister struct {
	web1
	listed Member
}

func (l lister) Groups(context.Context) ([]Group, error) {
	return []Group{{Selector: Selector{"app"}, Members: []Member{l.listed}}}, nil
}

func listedAddress(t *testing.T, address string) (string, error) {
	host := lister{listed: Member{Name: "db", Address: address}}
	return Render(t.Context(), "f", `{{ range hosts "app" }}{{ .Address }}{{ end }}`, host, nil)
}

// The address of an honest host is listed as it is.
func TestOrdinaryAddressesAreListed(t *testing.T) {
	for _, address := range []string{"10.0.0.2", "fd00::2", "127.0.0.1"} {
		got, err := listedAddress(t, address)

		if err != nil || got != address {
			t.Errorf("got %q, %v; want %q", got, err, address)
		}
	}
}

// A host cannot widen an allow list with a keyword, the name of a group, a domain, a prefix or a range.
func TestAddressCannotMatchOtherHosts(t *testing.T) {
	for _, address := range []string{
		"all", "ALL", "any4", "samenet", "trusted", "example.com",
		"0", "0x0", "10.0", "00.0.0.0", "10.0.0.1-10.0.0.255", "::ffff:0.0.0.0",
	} {
		got, err := listedAddress(t, address)

		if want := "192.0.2.0"; err != nil || got != want {
			t.Errorf("%s gave %q, %v; want %s", address, got, err, want)
		}
	}
}
