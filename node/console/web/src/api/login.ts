// Keeps the session token, and keeps all tabs of the browser in step when one logs in or out.
//
// A "console" is the server of this page. A personal one prints a login link, which the page exchanges for a token.
// A shared one uses an identity provider (see signon.ts), and several can run behind one load balancer. Only the
// console that issued a token knows its session, so a request that reaches another one is repeated.
//
// The newest token is in localStorage, which all tabs share, and each tab works with its own copy. A tab that logs in,
// logs out or has its token rejected changes localStorage. The others get a storage event, and call followOtherTabs.

import { Store } from "../store";
import { actWith, usedLease } from "./access";
import { discardSaved } from "./saved";
import { zone } from "./zone";

// localStorage is shared by the tabs of this origin and, unlike cookies, not with other ports.
const tokenKey = "fleet.token";

const reasonKey = "fleet.ended";

/** Identifies the last logout. Each tab keeps the value that it last saw in its sessionStorage. */
const logoutKey = "fleet.logout";

/** Identifies the console of the last login. The next one prefers it, because it has the keys of approved access. */
export const consoleKey = "fleet.console";
/** Set after a logout or a refused login, so that the provider does not log the same person in again unasked. */
export const reauthenticateKey = "fleet.reauthenticate";

/** Only a shared console has TLS. People log in to it through an identity provider. */
export const shared = location.protocol === "https:";

/** Why a shared console ended the last session. */
export const endReason = () => localStorage.getItem(reasonKey);

export type Login = "in" | "none" | "bad link" | "expired" | "logged out";

export const login = new Store<Login>("none");

/** When the session expires without further input, in milliseconds since the epoch. */
export const expiry = new Store(Number.POSITIVE_INFINITY);

/** The token of the newest login in any tab. */
const newestToken = () => localStorage.getItem(tokenKey) ?? "";

// A tab has its own copy, so that what one person prepared is never sent with the next one's token.
let ownToken = "";

export const token = () => ownToken;

/** Returns a token up to and including its first dot. That part identifies the console that issued it. */
const consoleOf = (token: string) => token.replace(/\..*/, ".");

/** How often a request may reach another console behind the same load balancer. */
export const maxMisses = 40;

/** The HTTP status with which a console rejects a token that another console issued. */
export const wrongConsole = 409;

/**
 * Sends a request, up to tries times until it reaches the console that issued bearer. It also updates the session's
 * expiry from the response, and forgets a token that is rejected.
 */
export async function post(
  route: string,
  bearer: string,
  body: unknown = {},
  options: RequestInit = {},
  tries = maxMisses,
): Promise<Response> {
  const headers = {
    Authorization: `Bearer ${bearer}`,
    "Fleet-Zone": zone.value,
    "Fleet-Lease": usedLease.value?.Name ?? "",
  };
  const request = { ...options, method: "POST", headers, body: JSON.stringify(body) };
  const response = await fetch(`/api/${route}`, request).catch((e) => {
    // A personal console exits when its session has been idle for too long, so an expiry looks like a network error.
    const expired = Date.now() > expiry.value;
    if (expired && !options.signal?.aborted) forgetToken(bearer);
    throw e;
  });

  if (response.status === wrongConsole && tries > 1) {
    await response.body?.cancel();
    // With regular timing, concurrent requests could take turns at the load balancer so that this one always misses.
    await new Promise((resolve) => setTimeout(resolve, Math.random() * 20));
    return post(route, bearer, body, options, tries - 1);
  }

  if (response.status === wrongConsole) {
    forgetToken(bearer, "The console that had your session was restarted, or cannot be reached.");
  } else if (response.status === 401) {
    const { Message } = await response.clone().json(); // the caller reads the body too
    forgetToken(bearer, Message);
  }

  const secondsLeft = response.headers.get("Fleet-Idle");
  if (secondsLeft) expiry.set(Date.now() + Number(secondsLeft) * 1000);
  return response;
}

/** Uses the login link in the address, if there is one, and removes it from there. */
export async function logIn(): Promise<void> {
  const link = new URLSearchParams(location.hash.slice(1)).get("login");
  if (link !== null && !shared) {
    history.replaceState(null, "", location.pathname + location.search);
    const response = await post("login", link.trim()).catch(() => undefined);
    if (response?.ok) {
      const { Token } = await response.json();
      localStorage.setItem(tokenKey, Token);
    }
  }

  applyLogout();
  if (newestToken()) {
    await adoptNewestToken();
  } else {
    showLoginPage(link === null ? "none" : "bad link");
  }
}

async function adoptNewestToken(): Promise<void> {
  // If the console was restarted, it may act as another operator now. Showing the login page for one turn of the event
  // loop unmounts the open views, which drops their data and closes their terminals.
  if (ownToken && consoleOf(ownToken) !== consoleOf(newestToken())) {
    showLoginPage("expired");
    await new Promise((resolve) => setTimeout(resolve));
  }

  ownToken = newestToken();
  expiry.set(Number.POSITIVE_INFINITY);
  if (ownToken) login.set("in");
}

/** Drops this tab's token, and replaces its views with the login page. Other tabs are not affected. */
function showLoginPage(reason: Exclude<Login, "in">): void {
  ownToken = "";
  login.set(reason);
}

/**
 * Discards this tab's work if there was a logout that it has not seen.
 * A browser keeps the storage of a closed tab, and restores it with the tab.
 */
function applyLogout(): void {
  const last = localStorage.getItem(logoutKey);
  if (last === null || last === sessionStorage.getItem(logoutKey)) return;

  discardSaved();
  sessionStorage.setItem(logoutKey, last);
  showLoginPage("logged out");
}

/** Catches up with a login, logout or expiry in another tab. */
function followOtherTabs(): void {
  applyLogout();

  const newest = newestToken();
  if (newest === ownToken) return;
  if (!newest) {
    showLoginPage("expired");
  } else if (shared) {
    // Another person may have logged in, so a reload clears the last one's data from memory. The user can cancel a
    // reload, so the tab gives up its token first.
    showLoginPage("none");
    location.reload();
  } else {
    void adoptNewestToken();
  }
}

/** Forgets a token that the console rejected. It keeps a newer one that another tab has stored. */
function forgetToken(used: string, reason = "The console did not respond."): void {
  if (used !== ownToken || login.value !== "in") return;
  if (used === newestToken()) {
    if (shared) localStorage.setItem(reasonKey, reason);
    localStorage.removeItem(tokenKey);
  }
  followOtherTabs();
}

/** Keeps the token of a shared console's new session. It ends the session that it replaces. */
export async function keepToken(next: string): Promise<void> {
  const old = newestToken();
  localStorage.removeItem(reasonKey);
  localStorage.setItem(tokenKey, next);
  localStorage.setItem(consoleKey, consoleOf(next));
  if (old) await post("logout", old).catch(() => undefined); // otherwise it ends when it is idle
}

export async function logOut(): Promise<void> {
  const used = new Set([ownToken, newestToken()].filter(Boolean));

  // Other tabs react to the removal of the token, so the logout is recorded first.
  localStorage.setItem(logoutKey, crypto.randomUUID());
  localStorage.removeItem(tokenKey);
  if (shared) localStorage.setItem(reauthenticateKey, "true");
  applyLogout();

  // Errors are ignored: if the console has stopped, its sessions have ended anyway.
  for (const bearer of used) await post("logout", bearer).catch(() => undefined);
}

addEventListener("hashchange", () => {
  if (location.hash.startsWith("#login=")) void logIn();
});

addEventListener("storage", (e) => {
  const allCleared = e.key === null;
  if (allCleared || e.key === tokenKey) followOtherTabs();
});

// A page in the back/forward cache gets no events.
addEventListener("pageshow", (e) => {
  if (e.persisted) followOtherTabs();
});

const activityIntervalMs = 2000;
let activityReportedAt = 0;

/** Reports activity at once, and then at most once per interval. */
function reportActivity(): void {
  if (login.value !== "in") return;
  if (Math.abs(Date.now() - activityReportedAt) < activityIntervalMs) return;

  activityReportedAt = Date.now();
  post("activity", token()).catch(() => undefined); // the next poll reports a lost console
}

// Only input counts as activity, because pages poll.
for (const type of ["keydown", "pointerdown", "wheel", "input"]) {
  addEventListener(type, reportActivity, { capture: true, passive: true });
}

// Temporary access that the tab was using must not carry over to the next login.
login.subscribe((state) => {
  if (state !== "in") actWith(null);
});
