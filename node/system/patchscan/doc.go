// Package patchscan decides which updates a baseline approves, and so the state of each package.
//
// A driver in node/system/pkgmanager describes the host as a Found. Found.Decide fills in a report
// from it, and Found.Doubts lists the data that the sources lack to establish compliance.
// WindowsScan does both for a search of Windows Update.
//
// The decisions are pure: they run no program, and read neither files nor the clock. The package
// is in the system layer only because it uses the types of node/system/wua.
package patchscan
