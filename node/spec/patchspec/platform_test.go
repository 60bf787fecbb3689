package patchspec

import "testing"

func TestAmazonLinuxReleases(t *testing.T) {
	for version, want := range map[string]string{"2018.03": "AMAZON_LINUX", "2": "AMAZON_LINUX_2", "2023": "AMAZON_LINUX_2023"} {
		if got, _ := Platform("amzn", version); got != want {
			t.Errorf("%s: got %s, want %s", version, got, want)
		}
	}
}
