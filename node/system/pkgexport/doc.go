// Package pkgexport downloads what the hosts of a request need, for a bundle or snapshot. It runs
// on an operator's machine, or on a peer.
//
// This machine's apt or dnf works in a temporary root that has the hosts' sources and package
// database, and the code of a scan chooses the versions.
package pkgexport
