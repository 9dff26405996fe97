// The indicator of whether the cluster has stored this tab's edits.

interface Props {
  isOnline: boolean;
  isConnected: boolean;
  hasUnsavedEdits: boolean;
  isTyping?: boolean;
}

export function Status({ isOnline, isConnected, hasUnsavedEdits, isTyping }: Props) {
  let text = hasUnsavedEdits ? "Saving…" : "Saved";
  if (isTyping) text = "Editing";
  if (!isConnected) text = "Not connected: edits stay in this browser";
  if (!isOnline) text = "Offline: edits stay in this browser";
  const isSaved = isOnline && isConnected && !hasUnsavedEdits && !isTyping;
  return <output class={isSaved ? "saved" : ""}>{text}</output>;
}
