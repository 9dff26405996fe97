// Signs in with an access token, which is kept until the tab closes.

import * as api from "../lib/api.js";
import { h } from "../lib/dom.js";
import { current, go, reload } from "../lib/router.js";
import { field, form, input } from "../ui/forms.js";
/** @import { Page } from "../lib/router.js" */

/** @type {Page} */
export async function signIn() {
  const secret = input({ type: "password", required: true, "data-focus": true });
  const submit = async () => {
    const token = secret.value.trim();
    if (!/^[!-~]+$/.test(token)) throw new Error("This is not an access token.");
    await api.whoAmI({ headers: { authorization: `Bearer ${token}` } });
    sessionStorage.setItem("token", token);
    // Every user may list the keyspaces.
    if (["", "sign-in"].includes(current().page)) go("keyspaces");
    else reload();
  };
  const hint = "An operator creates one with “merganser user add”. Only this tab keeps it.";
  return h(
    "div",
    "card stack sign-in",
    h("h1", "", "Sign in"),
    form(field("Access token", secret, hint), "Sign in", submit),
  );
}

export function signOut() {
  sessionStorage.clear();
  reload();
}
