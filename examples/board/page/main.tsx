// The page, with this tab's user and its offline switch.

import { render } from "preact";
import { useState } from "preact/hooks";
import { Cards } from "./cards";
import { Note } from "./note";
import { claimUser, type User, USERS } from "./user";

function App({ user }: { user: User }) {
  const [isOnline, setOnline] = useState(sessionStorage.getItem("offline") !== "true");
  function toggle() {
    sessionStorage.setItem("offline", String(isOnline));
    setOnline(!isOnline);
  }
  return (
    <>
      <header>
        <h1>Launch board</h1>
        <span class="user" style={{ background: user.color }}>
          {user.name}
        </span>
        <label>
          <input type="checkbox" role="switch" checked={!isOnline} onChange={toggle} /> Work offline
        </label>
      </header>
      <main>
        <Cards user={user} isOnline={isOnline} />
        <Note user={user} isOnline={isOnline} />
      </main>
    </>
  );
}

const user = await claimUser();
if (user) {
  document.title = `${user.name} · ${document.title}`;
  render(<App user={user} />, document.body);
} else {
  render(<p role="alert">The board is open in {USERS.length} tabs already. Close one, and reload.</p>, document.body);
}
