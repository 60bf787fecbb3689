import "./ui/theme.css";
import "./ui/ui.css";
import { options, render } from "preact";
import { logIn } from "./api/login";
import { finishSignOn } from "./api/signon";
import { App } from "./frame/App";
import { escapeAllText } from "./ui/text";

// By default, effects wait for the next paint. A view would then be visible, and accept input,
// before its timers and listeners exist.
options.requestAnimationFrame = (run) => queueMicrotask(run);

escapeAllText();
await finishSignOn();
await logIn();
render(<App />, document.getElementById("app") as HTMLElement);
