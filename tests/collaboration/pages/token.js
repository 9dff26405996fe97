// Keeps the tab's token in a cookie, which every provider's connection carries. Nothing signs it.

const RENEWAL_MS = 250;

let renewal;
let expiresAt;

export function signIn({ readOnly, tokenLifetimeMs }) {
  const renew = () => {
    expiresAt = tokenLifetimeMs ? Date.now() + tokenLifetimeMs : undefined;
    document.cookie = `token=${encodeURIComponent(JSON.stringify({ readOnly, expiresAt }))}`;
  };
  renew();
  if (tokenLifetimeMs) renewal = setInterval(renew, RENEWAL_MS);
}

/** Returns when the last token expires. */
export function stopRenewing() {
  clearInterval(renewal);
  return expiresAt;
}
