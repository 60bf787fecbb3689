# golangci-lint v2. `make lint` installs the pinned version (see Makefile).
version: "2"

run:
  timeout: 10m
  tests: true
  build-tags: [lab, faults, disks, idle, sso, upgrade] # also lint the tests behind these tags

linters:
  default: none
  enable:
    - asasalint     # a []any passed as one any
    - bidichk       # bidirectional control characters in source
    - bodyclose     # response bodies that stay open
    - copyloopvar   # copies that Go no longer needs
    - errcheck      # unchecked errors
    - errorlint     # errors compared or cast instead of errors.Is, As and %w
    - govet
    - ineffassign
    - makezero      # append to a slice made with a length
    - misspell
    - noctx         # requests and dials without a context
    - nolintlint    # suppressions must name the linter and give a reason
    - sloglint      # attributes, not values in messages
    - staticcheck
    - unconvert
    - unused
    - usestdlibvars
    - wastedassign
  settings:
    errcheck:
      check-type-assertions: false
      exclude-functions:
        # Errors from these calls are not actionable: they follow an earlier error, or are caused
        # by the peer.
        - (io.Closer).Close
        - (net.Conn).Close
        - (net.Conn).SetDeadline
        - (net.Conn).SetReadDeadline
        - (net.Conn).SetWriteDeadline
        - (net.Listener).Close
        - (net.PacketConn).Close
        - (*net/http.Response).Body.Close
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
    govet:
      enable-all: true
      disable:
        - fieldalignment # fields are ordered for readability
        - shadow         # err in an inner block is idiomatic
    nolintlint:
      require-explanation: true
      require-specific: true
      allow-unused: true # keep explained suppressions that only some types need
    sloglint:
      no-mixed-args: true
      static-msg: true
      msg-style: lowercased
    staticcheck:
      checks:
        - all
        - -ST1000 # package comments: layers_test.go is stricter (exactly one, in the right file)
        - -ST1003 # SSM's names are kept as SSM spells them (InstanceId)
        - -ST1016 # receivers may be unnamed where unused
        - -ST1020 # doc comments need not start with the name
        - -ST1021
        - -ST1022
        - -QF1001 # De Morgan's law
        - -QF1008 # embedded fields may be named
        - -QF1010 # bytes may be printed as they are
  exclusions:
    generated: strict
    warn-unused: false
    rules:
      # Errors from deferred cleanup are ignored. Where one matters, as for a written file, the
      # call is not deferred.
      - source: '^\s*defer '
        linters: [errcheck]
      # Waiting for a goroutine whose error was already handled.
      - source: '^\s*<-'
        linters: [errcheck]
      # Readers return these two errors unwrapped, by contract.
      - source: 'io\.EOF|net\.ErrClosed'
        linters: [errorlint]
      # Hosts' keys, backups and recordings of every release use age's X25519 keys.
      - text: 'SA1019: filippo\.io/age.* not post-quantum'
        linters: [staticcheck]
      # Opening a port does not block.
      - text: 'net\.Listen(Packet)? must not be called'
        linters: [noctx]
      # Adapters for the loggers of libraries.
      - path: (hclog|logging)\.go
        linters: [sloglint]
      - path: _test\.go|node/sim/
        linters: [bodyclose, errcheck, errorlint, noctx, sloglint]
      # The lab is test code, and clean.sh kills the processes that it starts.
      - path: scripts/lab/
        linters: [errcheck, noctx]
      - path: _test\.go
        text: SA4000
        linters: [staticcheck]

formatters:
  enable:
    - gofmt
