// Package patch keeps a host's packages compliant with its baseline. It checks the host's own
// mirrors, reports missing patches, and installs them.
//
//   - A run is a command step (plugin.go). It executes in a separate process (Work),
//     which survives an agent restart, as when fleet itself is upgraded.
//   - Results are measured. After an installation the packages are scanned again, and
//     each patch's SSM state comes from the package database, never from an exit code.
//   - A scan and an installation resolve the transaction with the same code (plan.go).
//     The installation makes no change and no reboot outside that plan.
//   - A host is compliant only if its sources have the data that the baseline needs
//     (patchscan.Found.Doubts).
//   - The remaining steps are saved in state.json before any change. After a crash or
//     reboot, the command or Part.Run still runs the script that returns the host to
//     service. Until that succeeds, the host is shown as drained.
//   - Reference hosts can select the versions (like.go), and peers (via.go) or
//     snapshots (snapshot.go) can replace the mirrors.
//   - The leader permits each installation (permit.go), and polls its status (status.go).
//   - A timeout or cancel takes effect between transactions, never during one.
//   - Package managers run non-interactively, and keep existing configuration files.
//   - On Windows the same worker drives the Windows Update Agent (winwork.go). There it exits
//     with the agent, and a timeout or cancel kills it; Part.Run finishes the installation.
//
// This package orchestrates those steps on a host. node/system/patchscan decides what a baseline
// approves, node/system/pkgmanager drives the package managers, and node/system/pkgexport
// downloads snapshots. Clients need only node/spec/patchspec and node/spec/exportspec.
package patch
