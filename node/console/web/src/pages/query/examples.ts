/** Queries and their titles. */
export const examples: readonly (readonly [sql: string, title: string])[] = [
  [
    "SELECT PlatformName, PlatformVersion, count(*) AS hosts\nFROM instance\nGROUP BY 1, 2\nORDER BY hosts DESC",
    "Operating systems",
  ],
  [
    "SELECT node, name, FullVersion\nFROM application\nWHERE name LIKE 'openssl%'\nORDER BY FullVersion, node",
    "Versions of a package",
  ],
  ["SELECT node, path, UsedPercent\nFROM mount\nORDER BY UsedPercent DESC\nLIMIT 20", "Fullest file systems"],
  ["SELECT node, name\nFROM service\nWHERE status = 'failed' OR Restarts >= 3", "Failed services"],
  [
    "SELECT node, port, program\nFROM port\nWHERE address IN ('0.0.0.0', '::')\nORDER BY port, node",
    "Ports open on all addresses",
  ],
  [
    "SELECT node, path, NotAfter\nFROM certificate\nWHERE NotAfter < datetime('now', '+30 days')\nORDER BY NotAfter",
    "Certificates that expire soon",
  ],
  ["SELECT labels->>'role' AS role, count(*) AS hosts\nFROM node\nGROUP BY 1", "Hosts by label"],
];
