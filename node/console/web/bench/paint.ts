// Measures inside the page, so that the figures exclude Playwright's round trips.
import type { Page } from "@playwright/test";

/** The first frame in which nothing was loading. */
export interface Paint {
  /** From the navigation, key or click until that frame was painted. */
  ms: number;
  /** The first cell of each row. */
  rows: string[];
  /** The text beside the page's title. */
  count: string;
  failures: string[];
}

declare global {
  interface Window {
    painted: Promise<Paint>;
    /** Milliseconds from the navigation until the overview's host map and host count were painted. */
    overviewUsable?: number;
  }
}

/** Runs in the page before its own scripts. */
export function watchPaints(): void {
  const texts = (selector: string) => Array.from(document.querySelectorAll(selector), (e) => e.textContent);
  // A message that is posted in an animation frame arrives after that frame's paint.
  const afterPaint = (then: () => void) => {
    const { port1, port2 } = new MessageChannel();
    port1.onmessage = then;
    port2.postMessage(null);
  };
  const watch = (began: number) => {
    window.painted = new Promise((resolve, reject) => {
      const check = () => {
        if (
          document.querySelector(".overview-row svg[width]:not(.lucide)") &&
          document.querySelector(".figure:first-child[aria-busy=false]")
        )
          afterPaint(() => (window.overviewUsable ??= performance.now()));
        if (!document.querySelector("main") || document.querySelector("[aria-busy=true], .loading")) {
          if (performance.now() - began > 120_000) reject(new Error(`${location.pathname} is still loading after two minutes`));
          else requestAnimationFrame(check);
          return;
        }
        const shown = {
          rows: texts("main tbody td:first-child"),
          count: texts("main h1 ~ [role=status]").join(),
          failures: texts("main [role=alert]"),
        };
        afterPaint(() => resolve({ ms: performance.now() - began, ...shown }));
      };
      requestAnimationFrame(check);
    });
  };
  watch(0);
  for (const type of ["keydown", "click"]) addEventListener(type, (e) => watch(e.timeStamp), true);
}

/** Returns the paint that follows a navigation, key or click. */
export async function paintAfter(page: Page, action: Promise<unknown>): Promise<Paint> {
  await action;
  return page.evaluate(() => window.painted);
}
