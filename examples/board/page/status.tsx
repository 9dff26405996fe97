// The indicator of whether the cluster has stored this tab's edits.

interface Props {
  isOnline: boolean;
  isConnected: boolean;
  hasUnsavedEdits: boolean;
}

export function Status({ isOnline, isConnected, hasUnsavedEdits }: Props) {
  let text = hasUnsavedEdits ? "Saving…" : "Saved";
  if (!isConnected) text = "Not connected";
  if (!isOnline) text = "Offline: edits stay in this browser";
  const isSaved = isOnline && isConnected && !hasUnsavedEdits;
  return <output class={isSaved ? "saved" : ""}>{text}</output>;
}
