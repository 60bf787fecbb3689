package inventorydb

import "testing"

func TestCompareVersions(t *testing.T) {
	// In each row a version is lower than the next one.
	for _, row := range [][]string{
		{"3.0.9", "3.0.15", "3.0.17~rc1", "3.0.17", "3.0.17-1~deb12u1", "3.0.17-1~deb12u2", "3.0.17-1", "3.0.17-1+b1", "3.0.17-1.1", "3.0.17-2", "3.1"},
		{"9.6", "1:1.0", "1:1.2-1", "2:0.1"},
		{"1.1.1", "1.1.1a", "1.1.1k", "1.1.1+dfsg", "1.1.2"},
		{"1.0~~", "1.0~~a", "1.0~", "1.0", "1.0+20200101", "1.0.1"},
		{"5.14.0-427.el9", "5.14.0-427.13.1.el9_4", "5.14.0-427.18.1.el9_4", "5.14.0-503.el9"},
		{"1.0-1.el9", "1.0-1.el9_2.1", "1.0-1.el10"},
		{"1.0", "1.0^git1", "1.0.1"},
		{"1.2.3_alpha1-r0", "1.2.3_rc1-r0", "1.2.3_rc2-r0", "1.2.3-r0", "1.2.3-r1", "1.2.3-r10", "1.2.3_p1-r0"},
		{"99999999999999999999998", "99999999999999999999999", "100000000000000000000000"},
	} {
		for i := range row {
			for j := range row {
				got, want := compareVersions(row[i], row[j]), 0
				if i < j {
					want = -1
				} else if i > j {
					want = 1
				}
				if got != want {
					t.Errorf("compareVersions(%q, %q) = %d, want %d", row[i], row[j], got, want)
				}
			}
		}
	}
	for _, same := range [][2]string{{"0:1.0", "1.0"}, {"1.01", "1.1"}, {"1.0_1", "1.0.1"}} {
		if c := compareVersions(same[0], same[1]); c != 0 {
			t.Errorf("compareVersions(%q, %q) = %d, want 0", same[0], same[1], c)
		}
	}
}
