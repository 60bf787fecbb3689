// Package display formats values as text and tables for people. It escapes what comes from
// hosts, so that a compromised host cannot control the operator's terminal.
package display
