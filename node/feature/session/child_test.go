//go:build unix

package session

import "testing"

func TestPlainShell(t *testing.T) {
	for _, c := range []struct {
		shell string
		plain bool
		want  string
	}{
		{"/bin/bash", false, "/bin/bash"},
		{"/bin/bash", true, "/bin/sh"},
		{"/bin/rbash", true, "/bin/rbash"},
		{"/usr/sbin/nologin", true, "/usr/sbin/nologin"},
	} {
		ch := &channel{s: new(session), plain: c.plain}
		if ch.s.Account.Shell = c.shell; ch.interactiveShell().Path != c.want {
			t.Errorf("%+v: got %s", c, ch.interactiveShell().Path)
		}
	}
}
