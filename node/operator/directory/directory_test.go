package directory

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-ldap/ldap/v3"
)

func TestFailover(t *testing.T) {
	const alice, good = "alice [web] [web]", "good reader, good alice, good reader"
	for _, c := range []struct {
		servers, password, want, binds string
		wait                           time.Duration
	}{
		{"down filtered mute ldap://mute good", "secret", alice, good, 3 * connectTimeout},
		{"busy hung good", "secret", alice, "busy reader, hung reader, " + good, requestTimeout},
		{"ldap://plain ldap://good", "secret", alice, good, 0},
		{"misnamed.sub ldap://misnamed.sub good", "secret", alice, good, 0},
		{"crashing good", "secret", alice, "crashing reader, crashing alice, crashing reader, " + good, 0},

		// Once a server has answered a bind, the password is not sent to another server.
		{"good other", "wrong", denied + wrongPassword, "good reader, good alice", 0},
		{"good other", "secret ", denied + wrongPassword, "good reader, good alice", 0},
		{"locking good", "secret", denied + "the directory rejects the account: Constraint Violation", "locking reader, locking alice", 0},
		{"expiring good", "secret", denied + passwordReset, "expiring reader, expiring alice", 0},
		{"broken good", "secret", "unavailable: the directory cannot check passwords: result 80 (Other)", "broken reader, broken alice", 0},
		{"garbled good", "secret", "unavailable: the directory answered a bind with a malformed control", "garbled reader, garbled alice", 0},

		{"down hung", "secret", unavailable + "ldaps://down.example.test: connection refused; ldaps://hung.example.test: " + errTimeout.Error(), "hung reader", requestTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			d, f := startFake(t, strings.Fields(c.servers)...)
			start := time.Now()
			got := outcome(d.Authenticate(t.Context(), "alice", c.password))
			expect(t, fmt.Sprintln(c.servers, got, f.bound(), time.Since(start)), fmt.Sprintln(c.servers, c.want, c.binds, c.wait))
		})
	}
}

func TestUntried(t *testing.T) {
	for servers, want := range map[string]bool{
		"down": true, "busy hung ldap://plain": true,
		"good": false, "down good": false, "broken": false, "stalling": false, "stalling down": false, "stalling busy": false,
	} {
		synctest.Test(t, func(t *testing.T) {
			d, _ := startFake(t, strings.Fields(servers)...)
			if _, err := d.Authenticate(t.Context(), "alice", "wrong"); err == nil || Untried(err) != want {
				t.Errorf("%s: Untried(%v) is not %t", servers, err, want)
			}
		})
	}
}

func TestIncompleteAnswersAreErrors(t *testing.T) {
	for server, want := range map[string]string{
		"failing":   unavailable + `ldaps://failing.example.test: list the groups: search "dc=test": LDAP Result Code 3 "Time Limit Exceeded": too  [2Jslow`,
		"verbose":   unavailable + "ldaps://verbose.example.test: the server sent more than 4 MiB",
		"endless":   `unavailable: "uid=alice,dc=test" is in more than 1000 groups`,
		"anonymous": `unavailable: "uid=alice,dc=test" has no stable ID`,
	} {
		synctest.Test(t, func(t *testing.T) {
			d, _ := startFake(t, server)
			expect(t, outcome(d.Find(t.Context(), "alice")), want)
		})
	}
}

func TestContextEndsLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, f := startFake(t, "hung", "good")
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		start := time.Now()
		expect(t, outcome(d.Authenticate(ctx, "alice", "secret")), unavailable+"ldaps://hung.example.test: context canceled")
		expect(t, fmt.Sprint(f.bound(), " ", time.Since(start)), "hung reader 1s")
	})
}

func TestBadInputIsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, f := startFake(t, "good")
		d.Provider.LDAP.Domain = "example.test"
		const form = `expected a user name in the form USER, USER@DOMAIN or DOMAIN\USER`
		for _, c := range [][3]string{
			{"alice", "", "the password is empty"},
			{"alice", "\x00", "the password contains a NUL character"},
			{"alice", strings.Repeat("x", 1025), "the password is longer than 1024 bytes"},
			{" \t", "secret", "the user name is empty"},
			{`CORP\`, "secret", "the user name is empty"},
			{"alice" + strings.Repeat(" ", 252), "secret", "the user name is longer than 256 bytes"},
			{"alice\x00x", "secret", "the user name contains a control character or is not UTF-8"},
			{"alice\xff", "secret", "the user name contains a control character or is not UTF-8"},
			{"cn=alice,dc=test", "secret", form},
			{"example.test/Users/alice", "secret", form},
			{`a\b\alice`, "secret", form},
			{`CORP\alice@other`, "secret", form},
		} {
			expect(t, outcome(d.Authenticate(t.Context(), c[0], c[1])), denied+c[2])
		}
		d.BindPassword = "\n"
		expect(t, outcome(d.Authenticate(t.Context(), "alice", "secret")), "unavailable: the password of the bind account cn=reader is empty")
		expect(t, f.bound(), "")
	})
}

// The fake finds alice by any name, like a server that ignores some letters.
func TestNameThatLimiterCountsApartIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, f := startFake(t, "good")
		expect(t, outcome(d.Authenticate(t.Context(), "alice\u3164", "secret")), denied+`the user name is not spelled like the uid of "uid=alice,dc=test"`)
		expect(t, f.bound(), "good reader")
	})
}

func TestWrongBindPasswordIsTriedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const problem = "the directory rejects the bind account cn=reader: " + wrongPassword
		d, f := startFake(t, "down", "first", "second")
		d.BindPassword = "wrong"
		expect(t, outcome(d.Authenticate(t.Context(), "alice", "secret")), "unavailable: "+problem)
		servers, _ := d.Check(t.Context())
		expect(t, fmt.Sprint(servers), "[{ldaps://down.example.test connection refused} {ldaps://first.example.test "+problem+
			"} {ldaps://second.example.test the bind account was not tried here, to avoid a lockout}]")
		expect(t, f.bound(), "first reader, first reader")
	})
}

func TestObstacle(t *testing.T) {
	now := time.Date(2020, 1, 1, 12, 0, 0, 0, time.UTC) // day 18262, or 132223536000000000 in Windows
	for attribute, want := range map[string]string{
		"userAccountControl=66048": "", "userAccountControl=66050": accountDisabled,
		computedControl + "=8388608": passwordExpired,
		"accountExpires=0":           "", "accountExpires=9223372036854775807": "",
		"accountExpires=132223536010000000": "", "accountExpires=132223536000000000": accountExpired,
		"shadowExpire=-1": "", "shadowExpire=18263": "", "shadowExpire=18262": accountExpired, "shadowExpire=0": accountExpired,
		"shadowExpire=soon":                     "the account's shadowExpire is not a number",
		"krbPasswordExpiration=20200101120001Z": "", "krbPasswordExpiration=20200101120000Z": passwordExpired,
		"krbPrincipalExpiration=20200101120001Z": "", "krbPrincipalExpiration=202001011300+0100": accountExpired,
		"krbPasswordExpiration=19700101000000Z": "", "krbPrincipalExpiration=19700101000000Z": "",
		"krbPasswordExpiration=soon": "the account's krbPasswordExpiration is not a time",
		"nsaccountlock=false":        "", "nsaccountlock=True": accountDisabled,
	} {
		key, value, _ := strings.Cut(attribute, "=")
		a := account{ldap.NewEntry("", map[string][]string{key: {value}})}
		expect(t, attribute+": "+a.loginDenialReason(now), attribute+": "+want)
	}
}

func TestForeignIDIsIgnored(t *testing.T) {
	e := ldap.NewEntry("", map[string][]string{"entryUUID": {"AB-12"}, "objectGUID": {"0123456789:;<=>?"}})
	expect(t, standard.stableID(e), "ab-12")
	expect(t, activeDirectory.stableID(e), "33323130-3534-3736-3839-3a3b3c3d3e3f")
}

func TestWrongSchemeIsExplained(t *testing.T) {
	for server, want := range map[string]string{"ldaps://good": "try ldap://", "ldap://good": "try ldaps://"} {
		d, _ := startFake(t, server)
		fake := dial
		dial = func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			go func() {
				far.Read(make([]byte, 16<<10))
				far.Close()
			}()
			return near, nil
		}
		if servers, _ := d.Check(t.Context()); !strings.Contains(servers[0].Problem, want) {
			t.Errorf("%s: got %q, want %q", server, servers, want)
		}
		dial = fake
	}
}
