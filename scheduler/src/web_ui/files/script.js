// Follows the scheduler, and says when it does not answer. Everything here also works without it.
'use strict';

// A page that is told of changes looks at once, and otherwise less often.
const lookEvery = 1500;
const lookEveryIfTold = 4500;
// Much changes at the same time.
const lookAfterNews = 500;
const lostAfter = 7000;

const wait = (time) => new Promise((done) => setTimeout(done, time));
const clock = (time) => new Date(time).toISOString().slice(11, 19);

// Changes only what differs, so that the focus, opened parts and the reading position stay.
function update(old, fresh) {
  if (old.nodeName !== fresh.nodeName || old.id !== fresh.id) {
    old.replaceWith(fresh);
    return;
  }
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  for (const { name, value } of fresh.attributes) {
    if (name !== 'open' && old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const { name } of [...old.attributes]) {
    if (name !== 'open' && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  // A part with an id stays the same part, also if others come before it.
  const ids = (parent) => new Set([...parent.children].map((part) => part.id));
  const [known, wanted, after] = [ids(old), ids(fresh), [...fresh.childNodes]];
  [...old.children].forEach((part) => part.id && !wanted.has(part.id) && part.remove());
  after.forEach((part, place) => {
    const here = old.childNodes[place] ?? null;
    if (here && (!part.id || known.has(part.id))) update(here, part);
    else old.insertBefore(part, here);
  });
  [...old.childNodes].slice(after.length).forEach((part) => part.remove());
}

// The scheduler tells only some pages, and browsers have few connections to one address. So a page
// listens only while it is seen.
function listen(hear) {
  let news;
  const begin = () => {
    news?.close();
    if (document.hidden) return;
    news = new EventSource('news');
    news.onmessage = hear;
  };
  begin();
  document.addEventListener('visibilitychange', begin);
  return () => news?.readyState === EventSource.OPEN;
}

async function follow(main) {
  const lost = document.getElementById('lost');
  const seen = document.getElementById('seen');
  let heard = Date.now();
  let tag = '';
  let title = document.title;

  const tell = () => {
    lost.hidden = Date.now() - heard < lostAfter;
    document.body.classList.toggle('lost', !lost.hidden);
    document.title = lost.hidden ? title : 'The scheduler does not answer';
    const text = `The scheduler has not answered since ${clock(heard)}. What follows is from then.`;
    if (!lost.hidden && lost.textContent !== text) lost.textContent = text;
  };
  const look = async () => {
    const headers = tag ? { 'If-None-Match': tag } : {};
    const signal = AbortSignal.timeout(lostAfter);
    const answer = await fetch(location.href, { headers, signal, cache: 'no-store' });
    if (answer.status === 401) location.reload();
    if (answer.status !== 304) {
      const page = new DOMParser().parseFromString(await answer.text(), 'text/html');
      // The page of a pod that has left comes with 404. A proxy's error page is no answer of the scheduler.
      const fresh = page.querySelector('main[data-live]');
      if (!fresh) return;
      update(main, fresh);
      title = page.title;
      tag = answer.headers.get('ETag');
    }
    heard = Date.now();
    seen.textContent = `Live. Last answer at ${clock(heard)}.`;
  };

  let hear;
  const news = () => new Promise((done) => { hear = done; });
  let told = news();
  const isTold = listen(() => hear());
  setInterval(tell, 1000);
  document.addEventListener('visibilitychange', () => {
    tell();
    if (!document.hidden) look().catch(() => {}).then(tell);
  });
  for (;;) {
    if (!document.hidden) await look().catch(() => {});
    tell();
    await Promise.race([told, wait(isTold() ? lookEveryIfTold : lookEvery)]);
    told = news();
    await wait(lookAfterNews);
  }
}

// `make up` prints a link with the token behind `#`, which browsers send to nobody.
const shortestToken = 16;

function signInByLink() {
  const token = location.hash.slice(1);
  if (token.length < shortestToken || document.getElementById(token)) return false;
  const page = location.pathname.split('/').pop().replace(/^(sign-in|do)$/, '') + location.search;
  history.replaceState(null, '', location.pathname + location.search);
  const known = document.getElementById('sign-in');
  const form = Object.assign(document.createElement('form'), { method: 'post', action: known?.action ?? 'sign-in' });
  for (const [name, value] of Object.entries({ token, page: known?.elements.page.value ?? page })) {
    form.append(Object.assign(document.createElement('input'), { type: 'hidden', name, value }));
  }
  document.body.append(form);
  form.submit();
  return true;
}

// A link from another site comes without the cookie, and this request has it.
async function useSession(form) {
  const answer = await fetch(new URL('./', form.action));
  if (answer.ok) location.replace(new URL(`./${form.elements.page.value}`, form.action));
}

// The clipboard API needs HTTPS, which many schedulers do not have.
document.addEventListener('click', ({ target }) => {
  if (!target.matches('.copy button')) return;
  getSelection().selectAllChildren(target.previousElementSibling);
  document.execCommand('copy');
});

const main = document.querySelector('main[data-live]');
const form = document.getElementById('sign-in');
addEventListener('hashchange', signInByLink);
if (!signInByLink()) {
  // After a wrong token, an earlier session must not hide the refusal.
  if (location.pathname.endsWith('/sign-in')) history.replaceState(null, '', './');
  else if (form) useSession(form);
  if (main) follow(main);
}
