// Gives each cell of a table the name of its column, which site.css shows on a phone.
for (const table of document.querySelectorAll("main table")) {
  const names = table.tHead.rows[0].cells;
  for (const cell of table.querySelectorAll("td")) cell.dataset.column = names[cell.cellIndex].textContent;
}
