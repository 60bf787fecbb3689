package safefile

import "testing"

const closedSDDL = "O:SYD:P(A;;FA;;;SY)(A;;FA;;;BA)"

func TestPrivateSDDL(t *testing.T) {
	for _, c := range []struct {
		name, old, want string
		already         bool
	}{
		{"new", "", closedSDDL, false},
		{"no ACL", "O:SYG:SYD:NO_ACCESS_CONTROL", closedSDDL, false},
		{"users", "O:SYG:SYD:AI(A;ID;FA;;;SY)(A;ID;FA;;;BA)(A;ID;0x1200a9;;;BU)", closedSDDL, false},
		{"a user's file", "O:S-1-5-21-1-2-3-1001G:SYD:P(A;;FA;;;NS)", closedSDDL, false},
		{"conditional", `O:SYD:(XA;;FR;;;WD;(@User.a=="(A;;FA;;;NS)"))`, closedSDDL, false},
		{"for children", closedSDDL + "(A;OICIIO;GR;;;AU)", closedSDDL, false},
		{"a service", "O:BAG:SYD:AI(D;;FA;;;BG)(A;;FR;;;S-1-5-80-1-2)(A;ID;FA;;;SY)", "O:BAD:P(D;;FA;;;BG)(A;;FR;;;S-1-5-80-1-2)(A;;FA;;;SY)", true},
	} {
		if got, already := privateSDDL(c.old, "SY", false); got != c.want || already != c.already {
			t.Errorf("%s: got %s, %t; want %s, %t", c.name, got, already, c.want, c.already)
		}
	}
}

func FuzzPrivateSDDL(f *testing.F) {
	f.Add(closedSDDL+"(A;OICIID;FR;;;WD)", true)
	f.Fuzz(func(t *testing.T, old string, directory bool) {
		once, _ := privateSDDL(old, "SY", directory)
		if twice, already := privateSDDL(once, "SY", directory); twice != once || !already {
			t.Errorf("%s became %s, %t", once, twice, already)
		}
	})
}
