// Gives each tab a user of its own. Local data is stored under the user's name, so open tabs share none.

export interface User {
  name: string;
  color: string;
}

/** Each tab's watch takes one of the six HTTP connections that a browser opens to a server. */
export const USERS: User[] = [
  { name: "Ada", color: "#0f766e" },
  { name: "Ben", color: "#c2410c" },
  { name: "Cleo", color: "#7c3aed" },
  { name: "Dara", color: "#be185d" },
];
/** After a reload, the previous page may hold its lock for a moment. A duplicated tab waits this long in vain. */
const RELEASE_WAIT_MS = 3000;

/** Returns this tab's previous user, or else the first free one, with any edits that a closed tab left unsaved. */
export async function claimUser(): Promise<User | undefined> {
  const previous = USERS.find(({ name }) => name === sessionStorage.getItem("user"));
  if (previous && (await lock(previous, { signal: AbortSignal.timeout(RELEASE_WAIT_MS) }))) return previous;
  for (const user of USERS) {
    if (await lock(user, { ifAvailable: true })) {
      sessionStorage.setItem("user", user.name);
      return user;
    }
  }
}

/** Tries to take a lock, and holds it until the page closes. */
function lock(user: User, options: LockOptions): Promise<boolean> {
  return new Promise((resolve) => {
    const hold = async (granted: Lock | null) => {
      resolve(granted !== null);
      if (granted) await new Promise(() => {});
    };
    navigator.locks.request(user.name, options, hold).catch(() => resolve(false));
  });
}
