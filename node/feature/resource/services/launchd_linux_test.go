package services

import "testing"

func FuzzLaunchctl(f *testing.F) {
	f.Add("PID\tStatus\tLabel\n1\t-15\ta\n")
	f.Add("disabled services = {\n\t\"a\" => true\n}\n")
	f.Fuzz(func(t *testing.T, output string) {
		if st, _ := parseLaunchdList(output, "a"); (st.State == DaemonRunning) != (st.pid > 0) {
			t.Errorf("got %+v", st)
		}
		if disabled, found, err := parseLaunchdOverride(output, "a"); disabled && (!found || err != nil) {
			t.Errorf("disabled, but got %t, %v", found, err)
		}
	})
}
