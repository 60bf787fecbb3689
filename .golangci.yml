# golangci-lint v2. `make lint` installs the pinned version (see Makefile).
version: "2"

run:
  timeout: 10m
  tests: true
  build-tags: [lab, faults, disks, idle, sso, upgrade] # their tests are code too

linters:
  default: none
  enable:
    - asasalint     # a []any passed as one any
    - bidichk       # bidirectional control characters in source
    - bodyclose     # response bodies that stay open
    - copyloopvar   # copies that Go no longer needs
    - errcheck      # errors swallowed
    - errorlint     # errors compared or cast instead of errors.Is, As and %w
    - govet
    - ineffassign
    - makezero      # append to a slice made with a length
    - misspell
    - noctx         # requests and dials without a context
    - nolintlint    # a suppression says which and why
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
        # Results of these are of no use to anybody when they fail: the error
        # that matters came before, or is of the peer's making.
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
        - fieldalignment # order of fields is for the reader
        - shadow         # err in an inner block is idiomatic
    nolintlint:
      require-explanation: true
      require-specific: true
      allow-unused: true # a suppression that says why is worth keeping where only some types need it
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
        - -ST1020 # doc comments say what is worth saying, in whatever form
        - -ST1021
        - -ST1022
        - -QF1001 # De Morgan's law
        - -QF1008 # embedded fields may be named
        - -QF1010 # bytes may be printed as they are
  exclusions:
    generated: strict
    warn-unused: false
    rules:
      # What a deferred clean-up says comes too late to matter; where it matters
      # (a file that was written) it is not deferred.
      - source: '^\s*defer '
        linters: [errcheck]
      # Waiting for the end of a goroutine, whose error was dealt with.
      - source: '^\s*<-'
        linters: [errcheck]
      # Readers return these two bare, by contract.
      - source: 'io\.EOF|net\.ErrClosed'
        linters: [errorlint]
      # Opening a port does not wait for anybody.
      - text: 'net\.Listen(Packet)? must not be called'
        linters: [noctx]
      # Bridges from the loggers of libraries.
      - path: (hclog|logging)\.go
        linters: [sloglint]
      - path: _test\.go
        linters: [bodyclose, errcheck, errorlint, noctx, sloglint]
      # The lab is a test: what it starts ends with it, by clean.sh.
      - path: scripts/lab/
        linters: [errcheck, noctx]
      - path: _test\.go
        text: SA4000
        linters: [staticcheck]

formatters:
  enable:
    - gofmt
