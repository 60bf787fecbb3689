import "./sessions.css";
import { Session } from "./Session";
import { SessionList } from "./SessionList";

export const Sessions = ({ path }: { path: string[] }) => (path[0] ? <Session name={path[0]} /> : <SessionList />);
