package merganser

// Version is the release of Merganser that this client belongs to.
const Version = "0.1.5"
