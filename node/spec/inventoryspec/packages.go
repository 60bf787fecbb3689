package inventoryspec

import (
	"time"

	"fleet/node/spec/advisory"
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

// RepositoryType is reported since release 0.4.0, together with Application.SourceVersion.
const RepositoryType = "Fleet:Repository"

// Repository is a row of the inventory type Fleet:Repository. It has no URL, which can contain a token.
type Repository struct {
	Name string `help:"apt's suite, or the ID of an rpm repository"`
	File string `help:"file that enables it"`
}

// ReplacedType is the type of Replaced.
const ReplacedType = "Fleet:ReplacedPackage"

// Replaced is a row of the inventory type Fleet:ReplacedPackage.
type Replaced struct {
	Name          string `help:"package name; the file, if no package has it any longer"`
	FullVersion   string `help:"the version that still runs; empty if it was replaced while the agent was not running"`
	Source        string `help:"source package"`
	SourceVersion string `help:"version of the source package"`
	Module        string `help:"module stream"`
	Programs      string `help:"services and programs to restart, comma-separated; empty for a half-installed package"`
}

// Package returns what advisories are matched against.
func (a *Application) Package() advisory.Package {
	return advisory.Package{
		Name:          a.Name,
		Version:       a.FullVersion,
		Source:        a.Source,
		SourceVersion: a.SourceVersion,
		Module:        a.Module,
		BuiltUsing:    a.BuiltUsing,
	}
}
