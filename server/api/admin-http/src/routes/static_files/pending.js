// A script, because <meta http-equiv="refresh"> does not reload a URL with a fragment, such as the setup link.
setTimeout(() => location.reload(), 3000);
