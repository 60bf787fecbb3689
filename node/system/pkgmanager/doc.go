// Package pkgmanager drives apt, dnf, yum, zypper and Windows Update. It knows nothing about
// baselines, commands or how to reach other hosts.
//
//   - A Manager lists packages and updates, and resolves and runs transactions.
//   - An Ensurer installs, upgrades or removes packages by name.
//   - A Sharer downloads for other hosts, and verifies what a peer or snapshot sends.
//   - Describe lists a host's sources and packages for an export. AptImitation and DnfImitation
//     set up another machine's package manager from that.
package pkgmanager
