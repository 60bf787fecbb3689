// nginx and haproxy in front of shared consoles, with the least configuration that works.
import { mkdtempSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { expect } from "@playwright/test";
import type { Program, Shell } from "./fleet";

const accepts = (port: number) =>
  new Promise((resolve) => {
    const socket = connect(port, "127.0.0.1", () => resolve(socket.destroy() && true)).on("error", () => resolve(false));
  });

async function serve(shell: Shell, port: number, command: string, config: (dir: string) => string): Promise<Program> {
  const dir = mkdtempSync(join(shell.dir, "proxy-"));
  writeFileSync(join(dir, "config"), config(dir));
  const program = shell.start(`${command} ${dir}/config`);
  await expect.poll(async () => (await accepts(port)) || program.err).toBe(true);
  return program;
}

/** Starts nginx, which by default passes no WebSockets. tls is the path of a .pem and .key file, without the suffix. */
export const nginx = (shell: Shell, tls: string, port: number, backend: number) =>
  serve(shell, port, "nginx -e stderr -c", (dir) => {
    const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${dir}/${name};`);
    return `daemon off; master_process off; pid ${dir}/pid; user root; events {}
      http { access_log off; ${paths.join(" ")}
        server {
          listen 127.0.0.1:${port} ssl; ssl_certificate ${tls}.pem; ssl_certificate_key ${tls}.key;
          location / { proxy_pass https://127.0.0.1:${backend}; }
        }
      }`;
  });

/** Starts haproxy in round robin, with the timeouts of Debian's package. */
export async function haproxy(shell: Shell, tls: string, port: number, backends: number[]): Promise<Program> {
  await shell.run(`cat ${tls}.pem ${tls}.key >haproxy.pem`);
  const servers = backends.map((b) => `server console${b} 127.0.0.1:${b} ssl verify none check`);
  const config = `defaults
      mode http
      timeout connect 5s
      timeout client 50s
      timeout server 50s
    listen console
      bind 127.0.0.1:${port} ssl crt haproxy.pem
      option httpchk
      ${servers.join("\n")}\n`;
  return serve(shell, port, "haproxy -db -f", () => config);
}
