package inventory

import (
	"context"
	"time"
)

// ComponentType lists the packages that aws:configurePackage has installed.
const ComponentType = "AWS:AWSComponent"

// Component is a row of the inventory type AWS:AWSComponent.
type Component struct {
	Name          string    `help:"package name"`
	Publisher     string    `help:"publisher in its manifest"`
	Version       string    `help:"version in its manifest; empty unless it is installed"`
	InstalledTime time.Time `help:"when this version was installed"`
	Architecture  string    `help:"x86_64, arm64"`
	Status        string    `help:"installed, or incomplete while a script runs and after it fails or is interrupted"`
}

// ThisInstance describes the operating system of this host, even if it keeps no inventory.
func ThisInstance(ctx context.Context) (Instance, error) {
	i := host{root: "/"}.instance()
	err := describePlatform(ctx, &i)
	return i, err
}
