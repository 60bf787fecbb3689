import type { Terminal } from "@xterm/xterm";
import { Pause, Play } from "lucide-preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { SessionsFrame } from "../../../api.gen";
import { disconnected, type Problem } from "../../api/problem";
import { Choice } from "../../ui/forms";
import { Failure } from "../../ui/states";
import { Playback } from "./playback";

const speeds = ["0.5", "1", "2", "4", "8"].map((s) => [s, `${s}×`] as const);
const longestPause = 1; // seconds, while pauses are skipped
const tickMs = 40;

/** Formats seconds as "1:05". */
function clock(time: number): string {
  const minutes = Math.floor(time / 60);
  const seconds = Math.floor(time % 60);
  return `${minutes}:${String(seconds).padStart(2, "0")}`;
}

/** Moves a time forward until the next frame is at most longestPause away. */
function skipPause(frames: readonly SessionsFrame[], time: number, end: number): number {
  const next = frames.find((frame) => frame.At > time)?.At ?? end;
  return Math.max(time, next - longestPause);
}

/** A recording can have more rows than fit into the window. This scrolls their frame to the one that is being written. */
function revealCursor(terminal: Terminal, screen: HTMLElement): void {
  const frame = screen.parentElement as HTMLElement;
  const rowHeight = screen.offsetHeight / terminal.rows;
  const cursorBottom = (terminal.buffer.active.cursorY + 1) * rowHeight;
  const padding = frame.scrollHeight - screen.offsetHeight;
  frame.scrollTop = cursorBottom + padding - frame.clientHeight;
}

const minScreenHeight = 240;
const marginBelowScreen = 16;

/** Limits an element's height to the rest of the window below it. */
function useFitIntoWindow() {
  const ref = useRef<HTMLElement>(null);
  const fit = () => {
    if (!ref.current) return;
    const top = ref.current.getBoundingClientRect().top + scrollY;
    ref.current.style.maxHeight = `${Math.max(minScreenHeight, innerHeight - top - marginBelowScreen)}px`;
  };

  useLayoutEffect(() => {
    fit();
    addEventListener("resize", fit);
    return () => removeEventListener("resize", fit);
  }, []);
  return ref;
}

/** Opens a read-only terminal for a recording, in the element that gets the ref screen. */
function usePlayback(frames: readonly SessionsFrame[]) {
  const screen = useRef<HTMLDivElement>(null);
  const [playback, setPlayback] = useState<Playback>();
  const [problem, setProblem] = useState<Problem>();

  useEffect(() => {
    let close = () => {};
    let closed = false;

    import("../terminals/xterm").then(
      ({ openTerminal }) => {
        if (closed || !screen.current) return;
        const terminal = openTerminal(screen.current, { disableStdin: true });
        terminal.attachCustomKeyEventHandler(() => false); // the browser keeps Tab and Ctrl-C
        terminal.onWriteParsed(() => screen.current && revealCursor(terminal, screen.current));
        close = () => terminal.dispose();
        setPlayback(new Playback(terminal, frames));
      },
      () => setProblem(disconnected()),
    );

    return () => {
      closed = true;
      close();
    };
  }, [frames]);

  return { screen, playback, problem };
}

export function Player({ frames }: { frames: readonly SessionsFrame[] }) {
  const { screen, playback, problem } = usePlayback(frames);
  const frame = useFitIntoWindow();
  const [time, setTime] = useState(0);
  const [paused, setPaused] = useState(false);
  const [speed, setSpeed] = useState("1");
  const [skip, setSkip] = useState(true);

  const lastFrameAt = frames.at(-1)?.At ?? 0;
  const end = Math.ceil(lastFrameAt * 10) / 10; // rounded up to a step of the slider
  const playing = !paused && time < end;

  useEffect(() => {
    void playback?.show(time);
  }, [playback, time]);

  useEffect(() => {
    if (!playback || !playing) return;

    let last = performance.now();
    const timer = setInterval(() => {
      const now = performance.now();
      const elapsed = (now - last) / 1000;
      last = now;

      setTime((old) => {
        const from = skip ? skipPause(frames, old, end) : old;
        return Math.min(end, from + elapsed * Number(speed));
      });
    }, tickMs);
    return () => clearInterval(timer);
  }, [playback, playing, frames, end, speed, skip]);

  const toggle = () => {
    if (time >= end) setTime(0);
    setPaused(playing);
  };

  return (
    <>
      <Failure problem={problem} />
      <div class="row session-controls">
        <button type="button" onClick={toggle}>
          {playing ? <Pause /> : <Play />}
          {playing ? "Pause" : "Play"}
        </button>
        <input
          type="range"
          aria-label="Position"
          aria-valuetext={clock(time)}
          max={end}
          step={0.1}
          value={time}
          onInput={(e) => setTime(e.currentTarget.valueAsNumber)}
        />
        <span class="mono muted">
          {clock(time)} / {clock(end)}
        </span>
        <Choice label="Speed" value={speed} options={speeds} onChange={setSpeed} />
        <label class="row">
          <input type="checkbox" checked={skip} onChange={(e) => setSkip(e.currentTarget.checked)} />
          Skip pauses
        </label>
      </div>
      <section class="session-screen" aria-label="Replay" tabIndex={0} ref={frame}>
        <div class="terminal-screen" ref={screen} />
      </section>
    </>
  );
}
